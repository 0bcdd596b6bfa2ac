//go:build integration

package kafka

import (
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/participant"
)

const scramPassword = "p@ss/word,for=tests"

// createUser creates a SCRAM user named after the service, and returns the settings to connect as it.
func (f *fixture) createUser(mechanism kadm.ScramMechanism) *Settings {
	f.Helper()
	created, err := f.admin.AlterUserSCRAMs(f.ctx(), nil, []kadm.UpsertSCRAM{{User: f.service, Mechanism: mechanism, Iterations: 4096, Password: scramPassword}})
	testkit.NoError(f, errors.Join(err, created.Error()))
	f.barrier()
	dsn := fmt.Sprintf("kafka://%s@%s?sasl=%s", url.UserPassword(f.service, scramPassword), f.kafka.SASLAddr, mechanism)
	return &Settings{Connection: agent.Connection{DSN: dsn, DSNCA: f.kafka.CAFile}}
}

// barrier waits until the broker has applied all earlier changes to users and ACLs, which it does in order
// with changes to topics. A second topic is needed because the first may be part of the same update.
func (f *fixture) barrier() {
	for i := range 2 {
		f.createTopic(fmt.Sprintf("barrier-%d-%d", time.Now().UnixNano(), i), 1, nil)
	}
}

// allow grants the service's user operations on a resource. Kafka then denies all other operations on that resource.
func (f *fixture) allow(resource *kadm.ACLBuilder, operations ...kadm.ACLOperation) {
	f.Helper()
	created, err := f.admin.CreateACLs(f.ctx(), resource.Allow("User:"+f.service).Operations(operations...))
	testkit.NoError(f, err)
	for _, acl := range created {
		testkit.NoError(f, acl.Err)
	}
	f.barrier()
}

func topicACL(name string) *kadm.ACLBuilder {
	return kadm.NewACLs().Topics(name).ResourcePatternType(kadm.ACLPatternLiteral)
}

func TestAuthenticationMethodsWorkAndHidePasswords(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	plain := func(password string) string {
		return "kafka://" + kafkatest.PlainUser + ":" + password + "@" + f.kafka.SASLAddr + "?sasl=plain&tls=true"
	}
	var calls []*participant.Call
	for name, s := range map[string]*Settings{
		"SCRAM-SHA-256":      f.createUser(kadm.ScramSha256),
		"SCRAM-SHA-512":      f.createUser(kadm.ScramSha512),
		"PLAIN":              {Connection: agent.Connection{DSN: plain(kafkatest.PlainPassword), DSNCA: f.kafka.CAFile}},
		"client certificate": {Connection: agent.Connection{DSN: "kafka://" + f.kafka.TLSAddr, DSNCA: f.kafka.CAFile, DSNCert: f.kafka.CertFile, DSNKey: f.kafka.KeyFile}},
	} {
		a, err := f.tryOpen(s)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		calls = append(calls, f.pair(0))
		f.deliverAll(a, calls[len(calls)-1])
		a.close()
	}
	f.audit(f.topic, calls...)

	_, err := f.tryOpen(&Settings{Connection: agent.Connection{DSN: plain("wrong-secret"), DSNCA: f.kafka.CAFile}})
	wantError(t, err, "check the DSN's user, password")
	if text := fmt.Sprint(err, f.logs.String()); strings.Contains(text, "wrong-secret") || strings.Contains(text, kafkatest.PlainPassword) {
		t.Errorf("a password is revealed: %s", text)
	}
	_, err = f.tryOpen(&Settings{Connection: agent.Connection{DSN: plain(kafkatest.PlainPassword)}})
	wantError(t, err, "--dsn-ca")
}

func TestOpenIsRetriedWhileUnreachable(t *testing.T) {
	t.Parallel()
	unused, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	s := &Settings{Connection: agent.Connection{DSN: "kafka://" + unused}}
	_, err = s.Open(t.Context(), &agent.Environment{Service: "events", Logger: slog.New(slog.DiscardHandler)})
	if _, ok := errors.AsType[*agent.UnreachableError](err); !ok {
		t.Errorf("got %v, want an UnreachableError", err)
	}
}

// TestDocumentedPermissionsSuffice grants the permissions that the guide lists, one at a time.
func TestDocumentedPermissionsSuffice(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	s := f.createUser(kadm.ScramSha256)
	ids := func() *kadm.ACLBuilder {
		return kadm.NewACLs().TransactionalIDs(f.markerTopic() + "-").ResourcePatternType(kadm.ACLPatternPrefixed)
	}
	f.allow(ids(), kadm.OpCreate) // meaningless for a transactional id, but ends the default permission
	f.allow(topicACL(f.markerTopic()), kadm.OpDescribe, kadm.OpCreate)
	_, err := f.tryOpen(s)
	wantError(t, err, "Write on the transactional id")
	f.allow(ids(), kadm.OpWrite)
	for _, permission := range []kadm.ACLOperation{kadm.OpDescribeConfigs, kadm.OpWrite, kadm.OpRead} {
		_, err := f.tryOpen(s)
		wantError(t, err, "Read, Write and DescribeConfigs on the marker topic")
		f.allow(topicACL(f.markerTopic()), permission)
	}
	a, err := f.tryOpen(s)
	testkit.NoError(f, err)

	c := f.pair(0)
	for _, insufficient := range []kadm.ACLOperation{kadm.OpCreate, kadm.OpRead} { // the first hides the topic
		f.allow(topicACL(f.topic), insufficient)
		wantError(t, a.Validate(f.ctx(), c), "not_authorized")
		wantError(t, a.do(f.ctx(), c), "not_authorized")
	}
	f.allow(topicACL(f.topic), kadm.OpWrite)
	testkit.NoError(f, a.Validate(f.ctx(), c))
	f.deliverAll(a, c)
	f.audit(f.topic, c)
}

// Without DescribeConfigs the agent does not know the topic's size limit, so Kafka rejects a whole batch.
func TestRejectedMessageDoesNotBlockItsNeighbors(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	small := f.createTopic("small", 1, map[string]string{"max.message.bytes": "20000"})
	f.allow(topicACL(small), kadm.OpWrite)
	a, err := f.tryOpen(f.createUser(kadm.ScramSha256))
	testkit.NoError(f, err)
	bad := newCall(newID(time.Now(), 0), message(f.topic, "k"), fmt.Sprintf(`{"topic":%q,"value":"%s"}`, small, strings.Repeat("x", 30000)))
	testkit.NoError(f, a.Validate(f.ctx(), bad))

	var good []*participant.Call
	for range 20 {
		good = append(good, newCall(newID(time.Now(), 0), message(small, "k")), f.pair(0))
	}
	rejected := make(chan error)
	go func() { rejected <- a.do(f.ctx(), bad) }()
	f.deliverAll(a, good...)
	wantError(t, <-rejected, "MESSAGE_TOO_LARGE", small)
	f.audit(small, good...)
	f.audit(f.topic, good...)

	before := testutil.ToFloat64(a.broker.metrics.failed)
	for range 50 {
		wantError(t, a.do(f.ctx(), bad), "MESSAGE_TOO_LARGE")
	}
	if n := testutil.ToFloat64(a.broker.metrics.failed) - before; n > 10 {
		t.Errorf("50 retries failed %v Kafka transactions", n)
	}

	altered, err := f.admin.AlterTopicConfigs(f.ctx(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("100000")}}, small)
	testkit.NoError(f, errors.Join(err, altered[0].Err))
	f.deliverAll(a, bad)
	f.audit(small, append(good, bad)...)
	f.audit(f.topic, append(good, bad)...)
}
