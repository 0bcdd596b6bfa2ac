//go:build integration

package nats

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/natstest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestAgentsThatStartTogetherCreateOneID(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t)
	var opening sync.WaitGroup
	for range 8 {
		opening.Go(func() {
			env := &agent.Environment{Service: "events", Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry()}
			if backend, err := dsn(server.Address).Open(t.Context(), env); err != nil {
				t.Error(err)
			} else {
				backend.Close()
			}
		})
	}
	opening.Wait()
	var names []string
	for name := range server.Connect(t).StreamNames(t.Context(), jetstream.WithStreamListSubject(idSubject)).Name() {
		names = append(names, name)
	}
	if len(names) != 1 {
		t.Errorf("the streams of the id are %q, want one", names)
	}
}

// Agents in different processes share no lock. They agree only if each would create the same stream.
func TestAgentsOfOneAccountProposeTheSameID(t *testing.T) {
	t.Parallel()
	config := []string{"jetstream { store_dir: data, domain: hub }", `accounts {
		shop { jetstream: enabled, users: [{user: orders, password: secret}, {user: stock, password: secret}] }
		bank { jetstream: enabled, users: [{user: bank, password: secret}] }
	}`}
	server := natstest.Start(t, config...)
	proposal := func(at *natstest.Server, user, query string) string {
		t.Helper()
		id := publishtest.Start(t, dsn("nats://"+user+":secret@"+at.Address+query)).Broker
		js := at.Connect(t, nats.UserInfo(user, "secret"))
		testkit.NoError(t, js.DeleteStream(t.Context(), idStreamPrefix+strings.TrimPrefix(id, "nats:")))
		return id
	}
	first := proposal(server, "orders", "")
	for who, c := range map[string]struct {
		id   string
		same bool
	}{
		"another user":          {proposal(server, "stock", ""), true},
		"a DSN with the domain": {proposal(server, "orders", "?domain=hub"), true},
		"another account":       {proposal(server, "bank", ""), false},
		"another server":        {proposal(natstest.Start(t, config...), "orders", ""), false},
	} {
		if (c.id == first) != c.same {
			t.Errorf("%s proposes %s after %s; want the same: %t", who, c.id, first, c.same)
		}
	}
}

func TestStoredIDIsKept(t *testing.T) {
	t.Parallel()
	server := natstest.Start(t)
	stored := jetstream.StreamConfig{Name: idStreamPrefix + "0123456789abcdef", Subjects: []string{idSubject}}
	testkit.Value(server.Connect(t).CreateStream(t.Context(), stored))(t)

	// A cluster rejects a second stream before it lists the first. The agent must try again, rather than run without an id.
	proxy := proxytest.New(t, server.Address)
	proxy.SetFilter(func(_ bool, chunk []byte) proxytest.Verdict {
		copy(chunk, bytes.ReplaceAll(chunk, []byte(`"subject":"$ASSENT`), []byte(`"subject":"$HIDDEN`)))
		return proxytest.Forward
	})
	if _, err := publishtest.Open(t, dsn(proxy.Address)); !publishtest.IsUnreachable(err) {
		t.Errorf("before the stream is listed: got %v, want an UnreachableError", err)
	}
	if id := publishtest.Start(t, dsn(server.Address)).Broker; id != "nats:0123456789abcdef" {
		t.Errorf("the id is %s, want the stored one", id)
	}
}
