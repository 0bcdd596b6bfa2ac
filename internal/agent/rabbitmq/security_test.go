//go:build integration

package rabbitmq

import (
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestDocumentedPermissionsSuffice(t *testing.T) {
	t.Parallel()
	v := newVhost(t, nil)
	user := v.name
	server.AddUser(t, user, "p@ss/secret")
	settings := dsn("amqp://" + user + ":p@ss%2Fsecret@" + v.Address + "/" + v.name)
	publishtest.FailsToStart(t, settings, "in which the user has permissions")

	server.Permit(t, user, v.name, "^$", "^orders$", "^$")
	server.Eval(t, `ok = rabbit_auth_backend_internal:set_topic_permissions(<<%q>>, <<%q>>, <<"orders">>, <<"^paid$">>, <<"">>, <<"test">>)`, user, v.name)
	a, op := publishtest.Start(t, settings), v.Operation(1)
	testkit.NoError(t, a.Check(t.Context(), op))
	testkit.NoError(t, a.Attempt(t.Context(), op))
	for _, to := range []string{`"exchange":"amq.fanout"`, `"routing_key":"billing"`} {
		denied := publishtest.NewOperation(`{` + to + `,"value":0}`)
		testkit.NoError(t, refused(a.Check(t.Context(), denied), "not_authorized", "refused for user"))
		testkit.NoError(t, refused(a.Attempt(t.Context(), denied), "not_authorized", "refused for user"))
	}
	testkit.NoError(t, refused(a.Attempt(t.Context(), publishtest.NewOperation(`{"exchange":"orders","routing_key":"shipped","value":0}`)), "not_authorized", "topic"))
	v.holdsOnce(t, op)

	server.Permit(t, user, v.name, `^assent\.id`, `^(assent\.id|orders$)`, `^assent\.id`) // as in the guide
	if id := publishtest.Start(t, settings).Broker; !strings.HasPrefix(id, "rabbitmq:") || strings.HasPrefix(a.Broker, "rabbitmq:") {
		t.Errorf("broker = %q with the permissions for the id and %q without, want only the former", id, a.Broker)
	}

	// Publishing to a queue by its name needs no permission for the queue.
	server.Permit(t, user, v.name, "^$", "^amq.default$", "^$")
	testkit.NoError(t, publishtest.Start(t, settings).Check(t.Context(), publishtest.NewOperation(`{"routing_key":"billing","value":0}`)))
}

func TestWrongPasswordPreventsStartup(t *testing.T) {
	t.Parallel()
	publishtest.FailsToStart(t, dsn("amqp://guest:secret@"+server.Address), "check the DSN's user and password")
}

func TestMissingVhostPreventsStartup(t *testing.T) {
	t.Parallel()
	publishtest.FailsToStart(t, dsn(server.URL("absent")), "must be a virtual host")
}

func TestTLSVerifiesServerAndPresentsClientCertificate(t *testing.T) {
	t.Parallel()
	v, files := newVhost(t, nil), server.TLS
	server.AddUser(t, certtest.ClientName, "unused")
	server.Permit(t, certtest.ClientName, v.name, "^$", ".*", "^$")
	other, err := certtest.NewFiles(t.TempDir())
	testkit.NoError(t, err)
	address := server.TLSAddress + "/" + v.name
	query := url.Values{"auth_mechanism": {"external"}, "cacertfile": {files.CA}, "certfile": {files.ClientCert}, "keyfile": {files.ClientKey}}

	var ops []*publishtest.Operation
	for _, c := range []agent.Connection{
		{DSN: "amqps://guest:guest@" + address, DSNCA: files.CA},
		{DSN: "amqp://" + address, DSNCA: files.CA, DSNCert: files.ClientCert, DSNKey: files.ClientKey},
		{DSN: "amqps://ignored:wrong@" + address + "?" + query.Encode()},
	} {
		ops = append(ops, v.Operation(1))
		testkit.NoError(t, publishtest.Start(t, &Settings{Connection: c}).Attempt(t.Context(), ops[len(ops)-1]))
	}
	v.holdsOnce(t, ops...)

	for want, c := range map[string]agent.Connection{
		"unknown authority":   {DSN: "amqps://" + address, DSNCA: other.CA},
		"other.test":          {DSN: "amqps://" + address + "?server_name_indication=other.test", DSNCA: files.CA},
		"not look like a TLS": {DSN: "amqps://" + server.Address, DSNCA: files.CA},
	} {
		publishtest.FailsToStart(t, &Settings{Connection: c}, want)
	}
}
