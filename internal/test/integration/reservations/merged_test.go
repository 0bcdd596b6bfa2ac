//go:build integration

package reservations

import (
	"database/sql"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/batch"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

var mergedCases = cases{
	"a hot row is merged":              hotRowIsMerged,
	"a hot row sells out exactly":      hotRowSellsOutExactly,
	"a refused cart leaves nothing":    refusedCartLeavesNothing,
	"triggers fire once for each call": triggersFireOnceForEachCall,
	"merged keys stay text":            mergedKeysStayText,
}

const votesNo = `200 {"vote":"no"`

func repeated(n int, payloads ...string) (calls []*participant.Call) {
	for range n {
		calls = append(calls, prepare(payloads...))
	}
	return calls
}

// startWarm starts an agent that has rehearsed the payloads, so that it can merge the next calls.
func (d *database) startWarm(file string, payloads ...string) *batchSender {
	in := d.start(file)
	in.rollBack(in.accepts(payloads...))
	return in.overHTTP()
}

func hotRowIsMerged(t *testing.T, d *database) {
	const calls = 50
	if d.kind == "mysql" {
		d.dsn += "?tls=false"
	}
	var totals atomic.Int64
	d.intercept(func(chunk []byte) { // no single call has this amount
		if text := string(chunk); strings.Contains(text, `{"3885"}`) || strings.Contains(text, "` - 3885") {
			totals.Add(1)
		}
	})
	d.exec("UPDATE account SET balance = 1000000")
	s := d.startWarm(paymentsFile, takes(1, 1), gives(2, 1))
	moved := 0
	for round := 0; round < 20 && totals.Load() == 0; round++ {
		few := repeated(5, takes(1, 777))
		s.send(few, always(votesYes))
		s.send(decisions(few, participant.PhaseRollback), always(`200 {"outcome":"rolled_back"}`))
	}
	if totals.Load() == 0 {
		t.Error("five takes from one row never became one")
	}
	var many []*participant.Call
	for i := range calls {
		many, moved = append(many, prepare(takes(1, i+1), gives(2, i+1))), moved+i+1
	}
	s.send(many, always(votesYes))
	d.expectAccount(2, 1000000, 0)
	s.send(decisions(many, participant.PhaseCommit), always(isCommitted))
	d.expectAccount(1, 1000000-moved, 0)
	d.expectAccount(2, 1000000+moved, 0)
}

func hotRowSellsOutExactly(t *testing.T, d *database) {
	s := d.startWarm(paymentsFile, takes(1, 1))
	calls, accepted := repeated(60, takes(1, 3)), 0
	var lines []*batch.Call
	for _, c := range calls {
		lines = append(lines, s.line(c))
	}
	s.stream(lines, func(i int, got string) {
		if got == votesYes {
			accepted++
		} else if !strings.Contains(got, `"code":"insufficient"`) {
			t.Errorf("call %d: %s", i, got)
		}
	})
	if accepted != 33 {
		t.Errorf("%d calls were accepted, want 33", accepted)
	}
	d.expectAccount(1, 1, 0)
}

// The other calls need all of account 1, so they fail if they see the first line of a refused cart.
func refusedCartLeavesNothing(_ *testing.T, d *database) {
	s := d.startWarm(paymentsFile, takes(1, 1), gives(2, 1))
	calls := append([]*participant.Call{prepare(takes(1, 50), takes(2, 101)), prepare(takes(1, 50), gives(3, 1))}, repeated(10, takes(1, 10))...)
	s.send(calls, func(i int) string {
		if i < 2 {
			return votesNo
		}
		return votesYes
	})
	d.expectAccount(1, 0, 0)
	d.expectAccount(2, 100, 0)
}

func triggersFireOnceForEachCall(_ *testing.T, d *database) {
	d.exec("CREATE TABLE audit (amount bigint)")
	const note = "INSERT INTO audit VALUES (OLD.balance - NEW.balance)"
	if d.kind == "postgres" {
		d.exec("CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN " + note + "; RETURN NULL; END'")
	}
	d.exec("CREATE TRIGGER noted AFTER UPDATE ON account FOR EACH ROW " + d.either("EXECUTE FUNCTION note()", note))
	s := d.startWarm(bank+"  take: {take: account.balance, by: id, acknowledge: [noted]}\n", takes(1, 1))
	d.exec("DELETE FROM audit")
	// The settings are reset after each call, which must not make the server forget the refusal.
	calls := append([]*participant.Call{prepare(takes(1, 7), takes(1, 200))}, repeated(10, takes(1, 2))...)
	s.send(calls, func(i int) string { return []string{votesNo, votesYes}[min(i, 1)] })
	s.send(repeated(10, takes(1, 2)), always(votesYes))
	d.expect("SELECT concat(count(*), ' of ', min(amount), ' to ', max(amount)) FROM audit", "20 of 2 to 2")
}

func mergedKeysStayText(_ *testing.T, d *database) {
	d.exec("CREATE TABLE stock (site int, item varchar(20), kilos decimal(12, 2) NOT NULL, PRIMARY KEY (site, item))")
	items := []string{`a"b`, `c\d`, `{e,f}`, `NULL`, `g'h`}
	var calls []*participant.Call
	for _, item := range items {
		_, err := d.db.Exec("INSERT INTO stock VALUES (1, "+d.either("$1", "?")+", 10)", item)
		testkit.NoError(d.t, err)
		calls = append(calls, repeated(2, fmt.Sprintf(`{"op":"weigh","site":1,"item":%q,"amount":1.25}`, item))...)
	}
	s := d.startWarm(bank+"  weigh: {take: stock.kilos, by: [site, item]}\n", `{"op":"weigh","site":1,"item":"NULL","amount":1}`)
	s.send(calls, always(votesYes))
	d.expect("SELECT count(*) FROM stock WHERE kilos = 7.5", fmt.Sprint(len(items)))
}

func TestRefusalsAreNoErrorsInLogOfPostgres(t *testing.T) {
	t.Parallel()
	server := pgtest.Start(t)
	d := openPostgres(t, server)
	d.exec("CREATE TABLE seat (name text PRIMARY KEY, guest text)", "INSERT INTO seat VALUES ('1A', NULL)")
	in := d.start(paymentsFile + "  book: {claim: seat.guest, by: name}\n")
	const book = `{"op":"book","name":"1A","guest":"Ada"}`
	in.rollBack(in.accepts(takes(1, 1), gives(2, 1)))
	in.accepts(book)
	before := len(server.Log())
	for code, payload := range map[string]string{"insufficient": takes(1, 101), "not_found": gives(3, 1), "taken": book} {
		in.accepts(takes(1, 1)) // after several refusals in a row, the agent would not send its COMMIT along
		in.refuses(code, takes(2, 1), payload)
	}
	d.expectAccount(2, 100, 0)
	if log := server.Log()[before:]; strings.Contains(log, "ERROR") || strings.Contains(log, "WARNING") {
		t.Errorf("the server has logged:\n%s", log)
	}
}

func openPostgres(t *testing.T, server *pgtest.Cluster) *database {
	db, err := sql.Open("pgx", server.DSN("postgres"))
	testkit.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return (&database{t, "postgres", server.DSN("postgres"), db}).withAccounts()
}
