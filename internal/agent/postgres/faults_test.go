//go:build integration

package postgres

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// cutProxy breaks the connection after a given number of bytes to the server, also inside a message.
type cutProxy struct {
	*proxytest.Proxy
	after atomic.Int64
}

func newCutProxy(t *testing.T, to string) *cutProxy {
	t.Helper()
	c := &cutProxy{}
	c.after.Store(1 << 60)
	c.Proxy = proxytest.Intercept(t, to, func(_ context.Context, server io.Writer) proxytest.Filter {
		return func(toServer bool, chunk []byte) proxytest.Verdict {
			sent := int64(len(chunk))
			if !toServer {
				sent = 0
			}
			left := c.after.Add(-sent)
			if left > 0 {
				return proxytest.Forward
			}
			_, _ = server.Write(chunk[:max(0, sent+left)])
			return proxytest.Cut
		}
	})
	return c
}

// Wherever the connection breaks, a retry determines whether the branch is prepared,
// and the branch takes effect at most once.
func lostConnections(t *testing.T, b *fixture) {
	dsn := b.database(t)
	db := open(t, dsn)
	proxy := newCutProxy(t, fmt.Sprintf("127.0.0.1:%d", b.Port))
	through := strings.Replace(dsn, fmt.Sprint("127.0.0.1:", b.Port, "/"), proxy.Address+"/", 1)
	a := start(t, through, func(s *Settings) { s.MaxConnections = 2 })
	warm := newID()
	vote(t, a, prepareCall(warm, op(`{"sql":"INSERT INTO effect (marker) VALUES ('warm')"}`)), "yes", "")
	finish(t, a, warm, participant.PhaseRollback, participant.OutcomeRolledBack)
	cuts, lost := 0, 0
	for after := int64(1); ; after += 29 {
		id := newID()
		c := prepareCall(id, op(`{"sql":"INSERT INTO effect (marker) VALUES ($1)","args":["`+id+`"],"expect":{"rows":1}}`))
		phase, outcome := participant.PhaseCommit, participant.OutcomeCommitted
		if cuts%3 == 2 {
			phase, outcome = participant.PhaseRollback, participant.OutcomeRolledBack
		}
		proxy.after.Store(after)
		var err error
		for end := time.Now().Add(deadline); time.Now().Before(end); {
			var v participant.Vote
			if v, err = a.Prepare(t.Context(), c); err == nil {
				if v.Vote != "yes" {
					t.Fatalf("cut after %d bytes: %+v", after, v)
				}
				break
			}
			lost++
			proxy.after.Store(1 << 60)
		}
		for end := time.Now().Add(deadline); err == nil && time.Now().Before(end); {
			var o participant.Outcome
			if o, err = a.Finish(t.Context(), finishCall(id, phase)); err == nil {
				if o != outcome {
					t.Fatalf("cut after %d bytes: %s ended as %s", after, phase, o)
				}
				break
			}
			lost++
			err = nil
			proxy.after.Store(1 << 60)
		}
		if err != nil {
			t.Fatalf("cut after %d bytes: %v", after, err)
		}
		want := 0
		if phase == participant.PhaseCommit {
			want = 1
		}
		if n := queryValue[int](t, db, `SELECT count(*) FROM effect WHERE marker = $1`, id); n != want {
			t.Fatalf("cut after %d bytes: %d effects after %s", after, n, phase)
		}
		cuts++
		if proxy.after.Load() > 0 && proxy.after.Load() < 1<<59 { // the connection was not cut
			break
		}
	}
	if lost < 10 || prepared(t, db) != 0 {
		t.Errorf("%d of %d cuts had an effect, %d transactions are left prepared", lost, cuts, prepared(t, db))
	}
}

// Prepared branches survive a server crash.
func crashes(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	vote(t, a, prepareCall(newID(), op(`{"sql":"UPDATE account SET note = 'bound' WHERE id = 10"}`)), "yes", "")
	for i, end := range []func(){b.Kill, b.Stop, b.Shutdown} {
		committed, rolled := newID(), newID()
		vote(t, a, prepareCall(committed, op(take5)), "yes", "")
		vote(t, a, prepareCall(rolled, op(`{"sql":"UPDATE account SET balance = 0 WHERE id = 2"}`)), "yes", "")
		end()
		if _, err := a.Prepare(t.Context(), prepareCall(newID(), op(take5))); err == nil {
			t.Error("the agent voted while the server was down")
		}
		if err := b.Restart(); err != nil {
			t.Fatal(err)
		}
		if i == 1 { // the agent was restarted as well
			a.Close()
			a = start(t, dsn, nil)
		}
		testkit.Eventually(t, func() error {
			v, err := a.Prepare(t.Context(), prepareCall(committed, op(take5)))
			if err == nil && v.Vote != "yes" {
				err = fmt.Errorf("voted %+v", v)
			}
			return err
		})
		finish(t, a, committed, participant.PhaseCommit, participant.OutcomeCommitted)
		finish(t, a, rolled, participant.PhaseRollback, participant.OutcomeRolledBack)
		testkit.Eventually(t, func() error { return db.PingContext(t.Context()) })
		if got := queryValue[string](t, db, `SELECT string_agg(balance::text, ' ' ORDER BY id) FROM account WHERE id < 3`); got != fmt.Sprint(95-5*i, " 100") {
			t.Errorf("round %d: %s", i, got)
		}
	}
}
