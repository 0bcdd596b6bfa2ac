//go:build integration

package participant_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/participant/internal/store"
)

// The standby is promoted while calls still reach the old primary. Their waits there are canceled, and their next
// statements reach the new primary, which has none of their work.
func TestNewPrimaryDoesNotConfirmWorkOfTheOldOne(t *testing.T) {
	old := &postgres{Cluster: pgtest.Start(t)}
	promoted := old.Standby(t)
	if err := old.WaitFor(t.Context(), "standby"); err != nil {
		t.Fatal(err)
	}
	oldAddress := fmt.Sprint("127.0.0.1:", old.Port)
	proxy, admin := proxytest.New(t, oldAddress), openPostgres(t, old.DSN("postgres"))
	calls := map[string]func() (any, error){}
	for way := range ways {
		db := openPostgres(t, strings.Replace(old.database(t), oldAddress, proxy.Address, 1))
		p, prepared := start(t, db, several(way)), id(1)
		db.SetMaxIdleConns(0) // as behind a pooler, each transaction may reach another server
		vote(t, p, prepareCall(prepared, debit("a")), "yes")
		onePhase := prepareCall(id(3), debit("c"))
		onePhase.OnePhase = true
		calls[way+": prepare"] = func() (any, error) { return p.Prepare(t.Context(), of(prepareCall(id(2), debit("b")))) }
		calls[way+": one phase"] = func() (any, error) { return p.Prepare(t.Context(), of(onePhase)) }
		calls[way+": commit"] = func() (any, error) { return p.Finish(t.Context(), of(finishCall(prepared, participant.PhaseCommit))) }
	}
	if err := promoted.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}
	const waiting = ` FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND backend_type = 'client backend'`
	for name, call := range calls {
		proxy.Redirect(oldAddress)
		result := make(chan error, 1)
		go func() {
			_, err := call()
			result <- err
		}()
		for len(result) == 0 && one(t, admin, `SELECT count(*)`+waiting) == 0 {
			time.Sleep(time.Millisecond)
		}
		proxy.Redirect(fmt.Sprint("127.0.0.1:", promoted.Port))
		one(t, admin, `SELECT count(pg_cancel_backend(pid))`+waiting)
		if err := <-result; !errors.Is(err, store.ErrUnconfirmed) {
			t.Errorf("%s: error = %v, want %v", name, err, store.ErrUnconfirmed)
		}
	}
	// The cleanup must not wait for the standby.
	if err := old.SQL(t.Context(), "postgres", `ALTER SYSTEM SET synchronous_standby_names = ''`, `SELECT pg_reload_conf()`); err != nil {
		t.Fatal(err)
	}
}
