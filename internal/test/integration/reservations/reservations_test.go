//go:build integration

package reservations

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/rm/rmtest"
)

type cases map[string]func(*testing.T, *database)

var commonCases = cases{
	"conformance":                          conformance,
	"refusals change no other result":      refusalsChangeNoOtherResult,
	"refusals cost few round trips":        refusalsCostFewRoundTrips,
	"a refusal keeps its code":             refusalKeepsItsCode,
	"a refusal names its operation":        refusalNamesItsOperation,
	"duplicates at two instances":          duplicatesAtTwoInstances,
	"a branch ends under its own file":     branchEndsUnderItsOwnFile,
	"a missing cancel stops only new work": missingCancelStopsOnlyNewWork,
	"a retry uses the current file":        retryUsesCurrentFile,
	"a retry replaces only what fails":     retryReplacesOnlyWhatFails,
	"a retry replaces all if none fails":   retryReplacesWrongStatementsThatSucceed,
	"a retry needs the same reserve":       retryNeedsSameReserve,
	"a discard runs no statements":         discardRunsNoStatements,
	"a discard races with the confirm":     discardRacesWithConfirm,
	"a locked row delays only its key":     lockedRowDelaysOnlyItsKey,
	"a locked row after a restart":         lockedRowAfterRestart,
	"the first call joins a group":         firstCallJoinsGroup,
	"stale decisions in a group":           staleDecisionsInGroup,
	"a failing confirm is retried":         failingConfirmIsRetried,
	"another instance's watermark applies": otherWatermarkApplies,
	"written numbers need a scale":         writtenNumbersNeedAScale,
	"deleted rows are returned or kept":    deletedRowsAreReturnedOrKept,
}

func (s server) run(t *testing.T, more cases) {
	all := maps.Clone(commonCases)
	maps.Copy(all, ledgerCases)
	maps.Copy(all, rehearsalCases)
	maps.Copy(all, batchCases)
	maps.Copy(all, mergedCases)
	maps.Copy(all, more)
	for name, run := range all {
		t.Run(name, func(t *testing.T) { run(t, s(t)) })
	}
}

var postgresCases = cases{
	"phases have their own settings":    phasesRunUnderTheirOwnSettings,
	"settings stay in their branch":     settingsStayInTheirBranch,
	"a slow operation avoids groups":    slowOperationAvoidsGroups,
	"deferred constraints":              deferredConstraints,
	"cached keys are not wasted":        cachedKeysAreNotWasted,
	"a new trigger reads no other key":  newTriggerCannotReadAnotherKey,
	"a journal is checked as a whole":   journalIsCheckedAsAWhole,
	"statements follow a changed type":  statementsFollowAChangedType,
	"declared changes follow a type":    declaredChangeFollowsAChangedType,
	"an operation follows its function": operationFollowsItsFunction,

	"functions cannot swallow lock timeouts": functionsCannotSwallowLockTimeouts,
	"a rehearsal hides its lock timeout":     rehearsalHidesItsLockTimeout,
	"a slow rehearsal still refuses":         slowRehearsalStillRefuses,
	"the expiry hides its lock timeout":      expiryHidesItsLockTimeout,
	"immediate constraints stay immediate":   immediateConstraintsStayImmediate,
	"temporary tables stay in their call":    temporaryTablesStayInTheirCall,
}

//tiers:race
func TestReservationSuiteOnPostgres(t *testing.T) {
	postgresServer(t, false, "max_prepared_transactions = 0").run(t, postgresCases)
}

//tiers:deep
func TestReservationSuiteBehindPgBouncer(t *testing.T) {
	s := postgresServer(t, true)
	s.run(t, postgresCases)
	t.Run("beside statements", func(t *testing.T) { besideStatements(t, s(t)) })
	t.Run("a read says how to run it now", func(t *testing.T) { readSaysHowToRunItNow(t, s(t)) })
	t.Run("the expiry restores settings", func(t *testing.T) { expiryRestoresSettings(t, s(t)) })
}

func TestReservationSuiteOnMySQL(t *testing.T) {
	s := mysqlServer(t)
	var hasSequences bool
	testkit.NoError(t, s(t).db.QueryRow("SELECT version() LIKE '%MariaDB%'").Scan(&hasSequences))
	more := cases{
		"a slow table lookup blocks no call": slowTableLookupBlocksNoCall,
		"a group inspects its session":       groupInspectsItsSession,
	}
	if hasSequences {
		more["sequence values stay in their branch"] = sequenceValuesStayInTheirBranch
	}
	s.run(t, more)
	for name, run := range (cases{"beside statements": besideStatements, "a read says how to run it now": readSaysHowToRunItNow}) {
		t.Run(name, func(t *testing.T) {
			d := s(t)
			d.dsn = strings.Replace(d.dsn, "app", "root", 1) // XA needs more privileges
			run(t, d)
		})
	}
}

func conformance(t *testing.T, d *database) {
	d.exec("CREATE TABLE effect (marker varchar(200), reserved int, committed int)")
	const file = bank + `
  add: &add
    params: {marker: string}
    locks: ["effect/{marker}"]
    reserve: [&reserve {sql: "INSERT INTO effect VALUES ($1, 1, 0)", args: marker}]
    confirm: [{sql: "INSERT INTO effect VALUES ($1, -1, 1)", args: marker}]
    cancel: [{sql: "INSERT INTO effect VALUES ($1, -1, 0)", args: marker}]
  refuse: {<<: *add, reserve: [*reserve, {sql: SELECT 1, expect: {rows: 0}}]}
  results: {<<: *add, reserve: [*reserve, {sql: "SELECT count(*) AS n FROM effect"}]}
`
	var handler atomic.Value
	server := porttest.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler.Load().(http.Handler).ServeHTTP(w, r) }))
	defer server.Close()
	in := &instance{stop: func() {}}
	restart := func(context.Context) (string, error) {
		in.stop()
		in = d.start(file)
		handler.Store(participant.NewHandler("bank", in.Resource, participant.Limits{}, slog.New(slog.DiscardHandler)))
		return server.URL, nil
	}
	url, _ := restart(t.Context())
	payload := func(op string) func(string) json.RawMessage {
		return func(marker string) json.RawMessage { return fmt.Appendf(nil, `{"op":%q,"marker":%q}`, op, marker) }
	}
	sum := func(column string) func(context.Context, string) (int, error) {
		return func(ctx context.Context, marker string) (n int, err error) {
			err = d.db.QueryRowContext(ctx, "SELECT coalesce(sum("+column+"), 0) FROM effect WHERE marker = '"+marker+"'").Scan(&n)
			return n, err
		}
	}
	rmtest.Run(t, rmtest.Target{
		Service: "bank", BaseURL: url, Cluster: cluster, StepTimeout: patience, Restart: restart, OnePhase: true, InDoubt: true,
		Succeed: payload("add"), Refuse: payload("refuse"), Results: payload("results"), Effects: sum("committed"), Reserved: sum("reserved"),
	})
}

// A refused debit has raised held beyond the limit before it fails, which would refuse every debit that saw it.
func refusalsChangeNoOtherResult(_ *testing.T, d *database) {
	in := d.start(bank)
	in.untilGrouped(func() {
		concurrently(60, func(i int) {
			switch i % 6 {
			case 0:
				in.rollBack(in.vote(prepare(debit(1, 600)), `no over the limit\[`))
			case 1:
				in.vote(prepare(debit(2, 1), debit(1, 300)), `no operations\[1\].reserve\[1\]: .*(?i:constraint)`)
			case 2:
				in.commit(in.vote(prepare(debit(1, 1), credit(2, 1)), `yes \[\]`))
			case 3:
				c := prepare(debit(2, 1), credit(1, 1))
				c.OnePhase = true
				in.vote(c, `yes \[\]`)
			default:
				in.rollBack(in.vote(prepare(debit(1, 2)), "yes"))
			}
		})
		d.expectAccount(1, 100, 0)
		d.expectAccount(2, 100, 0)
	})
	in.expectInDoubt(0)
}

// The first vote comes from a group, the second from the row that it has written.
func refusalKeepsItsCode(t *testing.T, d *database) {
	in, c := d.start(bank), prepare(debit(1, 500))
	for range 2 {
		if v, err := retried(t, c, in.Prepare); err != nil || v.Code != "limit" {
			t.Errorf("vote = %+v, %v; want the code limit", v, err)
		}
	}
}

// The first vote comes from a group, the second from the row that it has written.
func refusalNamesItsOperation(t *testing.T, d *database) {
	in := d.start(bank)
	for _, refused := range []string{debit(1, 500), debit(1, 101), `{"op":"debit"}`} {
		c := prepare(debit(2, 1), refused, debit(2, 1))
		for range 2 {
			if v, err := retried(t, c, in.Prepare); err != nil || v.Position == nil || *v.Position != 1 {
				t.Errorf("%s: vote = %+v, %v; want the position 1", refused, v, err)
			}
		}
	}
}

func duplicatesAtTwoInstances(t *testing.T, d *database) {
	instances := []*instance{d.start(bank), d.start(bank)}
	concurrently(20, func(i int) {
		c := prepare(debit(1+i%2, 1))
		if i < 10 {
			concurrently(4, func(n int) { instances[n%2].commit(instances[n/2].vote(c, "yes")) })
			return
		}
		concurrently(4, func(n int) {
			if n < 2 {
				_, _ = instances[n].Prepare(t.Context(), c) // any response is right
			} else {
				instances[n%2].rollBack(c)
			}
		})
		instances[0].vote(c, "no")
	})
	d.expectAccount(1, 95, 0)
	d.expectAccount(2, 95, 0)
}

func branchEndsUnderItsOwnFile(t *testing.T, d *database) {
	in := d.start(bank)
	first, second := in.vote(prepare(debit(1, 10)), "yes"), in.vote(prepare(debit(1, 20)), "yes")
	in.stop()
	d.expectAccount(1, 70, 30)

	in = d.start(strings.NewReplacer("held - ", "held - 7 * ", "debit:", "renamed:").Replace(bank))
	in.expectInDoubt(2)
	in.commit(in.vote(first, "yes"))
	testkit.NoError(t, d.start("").agent.Finish(t.Context(), participant.InDoubt{Cluster: cluster, Transaction: second.Transaction, Branch: 1}, participant.PhaseRollback))
	in.expectInDoubt(0)
	d.expectAccount(1, 90, 0)
	d.expect("SELECT count(*) FROM assent_outcome WHERE txn LIKE 'op:%'", "2")
}

// The agent's lock timeout is longer than the test's patience, and it has fewer connections than there are blocked calls.
func lockedRowDelaysOnlyItsKey(t *testing.T, d *database) {
	in := d.start(bank)
	calls := make([]*participant.Call, 40)
	for i := range calls {
		if calls[i] = prepare(debit(1, 1)); i%2 == 0 {
			in.vote(calls[i], "yes")
		}
	}
	holder, err := d.db.Begin()
	testkit.NoError(t, err)
	_, err = holder.Exec("UPDATE account SET held = held + 0 WHERE id = 1")
	testkit.NoError(t, err)
	concurrently(len(calls)+1, func(i int) {
		switch {
		case i == len(calls):
			defer func() { _ = holder.Rollback() }()
			for after := 0; after < 20 && !t.Failed(); {
				if in.counter("group_fallbacks") > 0 {
					after++
				}
				in.rollBack(in.vote(prepare(debit(2, 1)), "yes"))
			}
		case i%2 == 0:
			in.commit(calls[i])
		default:
			in.commit(in.vote(calls[i], "yes"))
		}
	})
	d.expectAccount(1, 60, 0)
}

// The new process knows none of the branches, so it cannot put their commits into groups.
func lockedRowAfterRestart(t *testing.T, d *database) {
	in, calls := d.start(bank), make([]*participant.Call, 20)
	concurrently(len(calls), func(i int) { calls[i] = in.vote(prepare(debit(1, 1)), "yes") })
	other := in.vote(prepare(debit(2, 1)), "yes")
	in.stop()
	in = d.start(bank)
	holder, err := d.db.Begin()
	testkit.NoError(t, err)
	_, err = holder.Exec("UPDATE account SET held = held + 0 WHERE id = 1")
	testkit.NoError(t, err)
	defer func() { _ = holder.Rollback() }()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var deferred atomic.Int64
	concurrently(len(calls), func(i int) {
		_, err := in.Finish(ctx, decision(calls[i], participant.PhaseCommit))
		if errors.Is(err, participant.ErrOverloaded) && deferred.Add(1) == int64(len(calls)-1) { // only one waits in the database
			in.commit(other)
			_ = holder.Rollback()
		}
	})
	testkit.NoError(t, ctx.Err())
	concurrently(len(calls), func(i int) { in.commit(calls[i]) })
	d.expectAccount(1, 80, 0)
	d.expectAccount(2, 99, 0)
}

// Calls that bypass the groups take a connection each, which overloads a server when an agent starts under load.
func firstCallJoinsGroup(t *testing.T, d *database) {
	if in := d.start(bank); in.counter("grouped_calls")+in.counter("group_fallbacks") == 0 {
		t.Error("the first call bypassed the groups")
	}
}

// On MySQL, the decisions of a group share their statements, but each row keeps its own token.
func staleDecisionsInGroup(t *testing.T, d *database) {
	in, committed := d.start(bank), 0
	in.untilGrouped(func() {
		committed += 12
		concurrently(24, func(i int) {
			c := prepare(debit(1, 1))
			if i%2 == 0 {
				c = prepare(credit(2, 1))
			}
			c.Token = fmt.Sprint(100+i, "b")
			in.vote(c, "yes")
			end := decision(c, []participant.Phase{participant.PhaseCommit, participant.PhaseRollback}[i%2])
			send := func(suffix string, want error) {
				call := *end
				call.Token = fmt.Sprint(100+i, suffix)
				if _, err := retried(t, &call, in.Finish); !errors.Is(err, want) {
					t.Errorf("%s with token %s: %v, want %v", call.Phase, call.Token, err, want)
				}
			}
			if i == 6 {
				send("a", participant.ErrStale)
			}
			send("c", nil)
			d.expect("SELECT token FROM assent_outcome WHERE txn = '"+c.Transaction+"'", fmt.Sprint(100+i, "c"))
		})
	})
	d.expectAccount(1, 100, 0)
	d.expectAccount(2, 100+committed, 0)
}

func failingConfirmIsRetried(t *testing.T, d *database) {
	in := d.start(bank)
	c := in.vote(prepare(debit(1, 5), credit(2, 5)), "yes")
	d.exec("DELETE FROM account WHERE id = 2")
	concurrently(20, func(i int) {
		if i%5 > 0 {
			in.commit(in.vote(prepare(debit(1, 1)), "yes"))
			return
		}
		if outcome, err := in.Finish(t.Context(), decision(c, participant.PhaseCommit)); err == nil {
			t.Errorf("outcome = %q, want an error", outcome)
		}
	})
	_, err := in.Finish(t.Context(), decision(c, participant.PhaseCommit))
	if want := "the confirm of credit failed: no such account"; fmt.Sprint(participant.Diagnose(err)) != want {
		t.Errorf("commit: %v, want the known cause %q", err, want)
	}
	in.expectInDoubt(1)
	d.expectAccount(1, 79, 5)
	d.exec("INSERT INTO account VALUES (2, 0, 0)")
	in.commit(c)
	d.expectAccount(1, 79, 0)
	d.expectAccount(2, 5, 0)
}

func otherWatermarkApplies(_ *testing.T, d *database) {
	in, late := d.start(bank), prepare(debit(1, 1))
	d.exec("INSERT INTO assent_watermark VALUES (1, 0, '" + late.Transaction + "0')")
	in.vote(late, "no .*forgotten")
	d.expectAccount(1, 100, 0)
}

func besideStatements(t *testing.T, d *database) {
	in := d.start(bank + `
  empty:
    locks: [account/2]
    statements: [{sql: UPDATE account SET balance = 0 WHERE id = 2}]
  whoami:
    statements: [{sql: "SELECT concat(lower($1), '/', 0 + $2) AS me", args: [assent.transaction, assent.position]}]
`)
	asking := prepare(`{"op":"whoami"}`, `{"op":"whoami"}`)
	in.vote(asking, "read.only .*"+asking.Transaction+"/0.*"+asking.Transaction+"/1")
	const empty = `{"op":"empty"}`
	in.vote(prepare(empty, debit(1, 1)), "no debit reserves, so it cannot.* second service")
	early := prepare(debit(1, 1))
	early.Phase = participant.PhaseExecute
	executor := in.Resource.(interface {
		Execute(context.Context, *participant.Call) (participant.Execution, error)
	})
	if x, err := retried(t, early, executor.Execute); err != nil || x.Executed || !strings.Contains(x.Reason+x.Message, "debit reserves") {
		t.Errorf("execute = %+v, %v; want a refusal", x, err)
	}
	prepared, reserved := in.vote(prepare(empty), "yes"), in.vote(prepare(debit(1, 1)), "yes")
	in.expectInDoubt(2)
	in.commit(prepared)
	in.commit(reserved)
	d.expectAccount(1, 99, 0)
	d.expectAccount(2, 0, 0)
}

// The test follows the advice of the refusal literally.
func readSaysHowToRunItNow(t *testing.T, d *database) {
	const file = declaredBank + "  balance: {read: account.balance, by: id}\n"
	execute := func(in *instance, payload string) (*participant.Call, participant.Execution) {
		c := prepare(payload)
		c.Phase = participant.PhaseExecute
		x, err := retried(t, c, in.Resource.(interface {
			Execute(context.Context, *participant.Call) (participant.Execution, error)
		}).Execute)
		testkit.NoError(t, err)
		return c, x
	}
	in := d.start(file)
	_, x := execute(in, `{"op":"balance","id":1}`)
	advice := regexp.MustCompile(`balance is a declared read, .* --check prints for it, and write "(\w+)" instead of "(\w+)"`).
		FindStringSubmatch(x.Reason + x.Message)
	if x.Executed || advice == nil {
		t.Fatalf("execute = %+v, want a refusal with advice", x)
	}
	in.stop()

	others, read, _ := strings.Cut(d.check(file).Derived, "  balance:\n")
	in = d.start(others + "  balance:\n" + strings.Replace(read, advice[2]+":", advice[1]+":", 1))
	c, x := execute(in, `{"op":"balance","id":1}`)
	if got := fmt.Sprintf("%s", x.Results); !x.Executed || !strings.Contains(got, `"balance":100`) {
		t.Errorf("execute = %+v with the results %s, want the balance", x, got)
	}
	in.rollBack(c)
}

func settingsStayInTheirBranch(_ *testing.T, d *database) {
	in := d.start(bank + `
  enter:
    reserve: [{sql: "SELECT set_config('app.tenant', 'x', true) AS a, set_config('search_path', 'none', true) AS b, set_config('role', 'pg_monitor', true)"}]
  look:
    params: {ids: "integer[]"}
    reserve: [{sql: "SELECT concat(current_user, current_setting('app.tenant', true), count(*)) AS seen FROM account WHERE id = ANY($1)", args: ids}]
`)
	in.untilGrouped(func() {
		concurrently(30, func(int) {
			in.vote(prepare(`{"op":"enter"}`), "yes")
			in.vote(prepare(`{"op":"look","ids":[1,2]}`), `yes .*"seen":"postgres2"`)
		})
	})
}

func deferredConstraints(_ *testing.T, d *database) {
	d.exec("CREATE TABLE card (account int REFERENCES account DEFERRABLE INITIALLY DEFERRED)",
		"CREATE FUNCTION both_rows(id int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN INSERT INTO card VALUES (id); INSERT INTO account VALUES (id, 0, 0); END $$")
	in := d.start(bank + `
  card: {params: {id: integer}, reserve: [{sql: "INSERT INTO card VALUES ($1)", args: id}], cancel: []}
  both: {params: {id: integer}, reserve: [{sql: "SELECT both_rows($1)", args: id}], cancel: []}
  open: {params: {id: integer}, reserve: [{sql: "INSERT INTO account VALUES ($1, 0, 0)", args: id}], cancel: []}
`)
	var last atomic.Int64
	in.untilGrouped(func() {
		concurrently(20, func(int) {
			id := 1000 + last.Add(1)
			card, open := fmt.Sprintf(`{"op":"card","id":%d}`, id), fmt.Sprintf(`{"op":"open","id":%d}`, id)
			in.vote(prepare(card), "no .*foreign key")
			in.vote(prepare(card, card), "no .*foreign key")
			in.vote(prepare(card, open), "yes")
			in.vote(prepare(fmt.Sprintf(`{"op":"both","id":%d}`, -id)), "yes")
		})
	})
	d.expect("SELECT count(*) FROM card", fmt.Sprint(2*last.Load()))
}

func statementsFollowAChangedType(_ *testing.T, d *database) {
	d.exec("CREATE TABLE visit (at date)")
	in := d.start(bank + `
  visit: {params: {at: string}, reserve: [{sql: "INSERT INTO visit VALUES ($1)", args: at}], cancel: []}
`)
	const visit = `{"op":"visit","at":"2030-01-02 03:04:05"}`
	in.vote(prepare(visit), "yes")
	d.exec("ALTER TABLE visit ALTER at TYPE timestamp")
	in.vote(prepare(visit), "yes")
	d.expect("SELECT max(at)::text FROM visit", "2030-01-02 03:04:05")
}

// The sequence counts every run of the statement, including those that a group gives up.
func slowOperationAvoidsGroups(_ *testing.T, d *database) {
	d.exec("CREATE SEQUENCE runs")
	in := d.start(bank + `
  report: {locks: [{key: reports, mode: shared}], reserve: [{sql: "SELECT nextval('runs'), pg_sleep(0.3)"}]}
`)
	for range 4 {
		in.vote(prepare(`{"op":"report"}`), "yes")
	}
	d.expect("SELECT last_value < 8 FROM runs", "true")
}
