package sqlagent

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const clientSQL = `{"statements":[{"sql":"RAW"}]}`

func openWithoutFile(t *testing.T, s *Sessions, requestSweep func(context.Context)) *testCatalog {
	t.Helper()
	env := &agent.Environment{Logger: slog.New(slog.DiscardHandler), RequestSweep: requestSweep}
	c, err := s.OpenCatalog(env, PostgreSQL, nil, nil, Inspector{}, FactTables{})
	testkit.NoError(t, err)
	return &testCatalog{t: t, Catalog: c}
}

func TestAgentWithoutFileRunsSQLOnlyIfAllowed(t *testing.T) {
	openWithoutFile(t, &Sessions{AllowSQL: true}, nil).expect(clientSQL, "RAW")

	c := openWithoutFile(t, &Sessions{}, func(context.Context) {})
	c.expect(clientSQL, "no: this service accepts no SQL")
	for _, payload := range []string{`{"op":"pay"}`, `{"op":"pay","statements":[{"sql":"RAW"}]}`, `{"STATEMENTS":[{"sql":"RAW"}]}`, `1`} {
		c.expect(payload, "no: this service has no operations, because its agent has no --operations file")
	}
	if !c.OnlyReserves() {
		t.Error("the agent needs prepared transactions, although it runs no statements")
	}
}

func TestRefusedSQLIsReportedForAWhile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		sweeps := 0
		c := openWithoutFile(t, &Sessions{}, func(context.Context) { sweeps++ })
		expect := func(when string, reported bool, wantSweeps int) {
			t.Helper()
			cause := c.disabledOperations()[wire.ClientSQL]
			if strings.Contains(cause, "--allow-sql") != reported || c.Status().FailingCause != cause || sweeps != wantSweeps {
				t.Errorf("%s: cause %q, status %+v, %d sweeps; want a report: %t, and %d sweeps", when, cause, c.Status(), sweeps, reported, wantSweeps)
			}
		}
		c.expect(`{"op":"pay"}`, "no: ")
		expect("before any SQL", false, 0)
		for range 3 {
			c.expect(clientSQL, "no: ")
			time.Sleep(sqlRefusalLifetime - time.Second)
			expect("while SQL keeps arriving", true, 1)
		}
		time.Sleep(time.Second)
		expect("after a quiet time", false, 1)
		c.expect(clientSQL, "no: ")
		expect("after another refusal", true, 2)
	})
}
