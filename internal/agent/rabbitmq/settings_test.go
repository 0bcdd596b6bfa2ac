//go:build integration

package rabbitmq

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/publish"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func dsn(text string) *Settings { return &Settings{Connection: agent.Connection{DSN: text}} }

func TestCommonDSNFormsAreParsed(t *testing.T) {
	for text, want := range map[string]string{
		"amqp://mq":                               `[mq:5672] "/" "\x00guest\x00guest" false 10s`,
		"amqp://u:p@mq/":                          `[mq:5672] "/" "\x00u\x00p" false 10s`,
		"amqp://u:p@mq//":                         `[mq:5672] "/" "\x00u\x00p" false 10s`,
		"amqp://u:p%2F@@mq:1/%2F":                 `[mq:1] "/" "\x00u\x00p/@" false 10s`,
		"AMQPS://u:p@a,b:2/shop":                  `[a:5671 b:2] "shop" "\x00u\x00p" true 10s`,
		"amqp://u:p@a/shop;amqp://u:p@b/shop":     `[a:5672 b:5672] "shop" "\x00u\x00p" false 10s`,
		`CLOUDAMQP_URL="amqps://u:p@mq/u"`:        `[mq:5671] "u" "\x00u\x00p" true 10s`,
		"amqp://mq?heartbeat=30&channel_max=10":   `[mq:5672] "/" "\x00guest\x00guest" false 30s`,
		"amqp://mq?verify=verify_peer":            `[mq:5671] "/" "\x00guest\x00guest" true 10s`,
		"amqp://u:p@[::1]?auth_mechanism=PLAIN":   `[[::1]:5672] "/" "\x00u\x00p" false 10s`,
		"amqp://mq?server_name_indication=mq.lan": `[mq:5671] "/" "\x00guest\x00guest" true 10s`,
	} {
		target, err := dsn(text).target(nil)
		if err != nil {
			t.Errorf("%s: %v", text, err)
			continue
		}
		c := target.config
		if got := fmt.Sprintf("%v %q %q %t %v", target.hosts, c.Vhost, c.SASL[0].Response(), target.tls != nil, c.Heartbeat); got != want {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
}

func TestInvalidSettingsAreRejected(t *testing.T) {
	const server = "amqp://u:secret@127.0.0.1:1"
	for text, want := range map[string]string{
		"":                                    "no server specified",
		"127.0.0.1:1":                         "use amqp://host:5672",
		"http://u:secret@127.0.0.1:1":         "use amqp or amqps",
		server + "?prefetch=1":                `unsupported parameter "prefetch"`,
		server + "?heartbeat=10s":             "heartbeat must be a whole number",
		server + "?channel_max=70000":         "from 0 to 65535",
		server + "?verify=verify_none":        "always verifies",
		server + "?auth_mechanism=external":   "needs a client certificate",
		server + "?auth_mechanism=anonymous":  "plain or external",
		server + "?keyfile=client.key":        "must be set together",
		server + "/a," + server + "/b":        "differ",
		server + ",amqps://u:secret@[::1]:1/": "differ",
	} {
		if dsn(text).Validate() == nil {
			t.Errorf("%s is valid, want %q", text, want)
			continue
		}
		publishtest.FailsToStart(t, dsn(text), want)
	}
}

// These errors need a cluster or an external backend, and have the same codes as refusals.
func TestOutagesAreNotRefusals(t *testing.T) {
	for _, e := range []*amqp.Error{
		{Code: 404, Reason: "NOT_FOUND - home node 'rabbit@b' of durable queue 'q' in vhost '/' is down or inaccessible"},
		{Code: 404, Reason: "NOT_FOUND - queue 'q' in vhost '/' process is stopped by supervisor"},
		{Code: 404, Reason: "NOT_FOUND - failed to perform operation on queue 'q' in vhost '/' due to timeout"},
		{Code: 403, Reason: "ACCESS_REFUSED - access to exchange 'x' in vhost '/' refused for user 'u', backend rabbit_auth_backend_ldap returned an error: ldap_connect_error"},
		{Code: 320, Reason: "CONNECTION_FORCED - broker forced connection closure with reason 'shutdown'"},
	} {
		if e.Server = true; publish.IsRefusal(refusalOf(e)) {
			t.Errorf("%v is a refusal", e)
		}
	}
}

func TestHeadersMustFitInAFrame(t *testing.T) {
	m := &message{Headers: []publish.Header{{Name: "a", Value: string(make([]byte, 4096))}}}
	if _, err := encode(m, 4096); !publish.IsRefusal(err) {
		t.Errorf("got %v, want a refusal", err)
	}
	// The JSON text fits, but each of its numbers takes 5 bytes.
	list := &message{Headers: []publish.Header{{Name: "a", Value: "[" + strings.Repeat("1,", 1000) + "1]", Kind: publish.JSONHeader}}}
	if _, err := encode(list, 4096); !publish.IsRefusal(err) {
		t.Errorf("got %v for a long list, want a refusal", err)
	}
	_, err := encode(m, 8192)
	testkit.NoError(t, err)
}
