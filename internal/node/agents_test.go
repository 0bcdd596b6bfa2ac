package node

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm/local"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/participant"
)

// willing is a database that accepts every call.
type willing struct{ participant.Resource }

func (willing) Prepare(context.Context, *participant.Call) (participant.Vote, error) {
	return participant.Vote{Vote: "yes"}, nil
}

func (willing) Finish(_ context.Context, c *participant.Call) (participant.Outcome, error) {
	if c.Phase == participant.PhaseCommit {
		return participant.OutcomeCommitted, nil
	}
	return participant.OutcomeRolledBack, nil
}

// An in-process agent registers an address for other nodes, but its own node calls it
// directly.
func TestInProcessAgentIsCalledDirectly(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	m, err := New(ctx, Config{Data: t.TempDir(), Name: "n1"})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.Open(ctx); err != nil {
		t.Fatal(err)
	}
	for _, service := range []string{"one", "two"} {
		l, err := net.Listen("tcp", "127.0.0.1:0") // never served
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		m.Agents.Serve(l.Addr().String(), local.New(service, willing{}, slog.New(slog.DiscardHandler)))
		base := "http://" + l.Addr().String() + "/assent/"
		if _, err := m.PutService(ctx, wire.ServiceSpec{
			Name: service, PrepareURL: base + "prepare", CommitURL: base + "commit", RollbackURL: base + "rollback", StatusURL: base + "status",
		}); err != nil {
			t.Fatal(err)
		}
	}
	v, err := m.Submit(ctx, wire.Submission{Wait: wire.WaitCompleted, Operations: []wire.Operation{
		{Service: "one", Payload: []byte("1")}, {Service: "two", Payload: []byte("2")},
	}})
	if err != nil || v.State != "committed" {
		t.Errorf("%+v, %v", v, err)
	}
}
