//go:build integration

package postgres

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
	"github.com/assent-tx/assent/rm/rmtest"
)

//tiers:race
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	cluster  = "c0ffee00c0ffee00c0ffee00c0ffee00"
	deadline = 20 * time.Second // upper bound for waits; a passing test never reaches it
)

// fixture is a server in which each test creates its own database.
type fixture struct {
	*pgtest.Cluster
	made atomic.Int32
}

// TestAgentSuiteOnASharedServer starts one server for all tests that can share it.
func TestAgentSuiteOnASharedServer(t *testing.T) {
	b := &fixture{Cluster: pgtest.Start(t)}
	for name, test := range map[string]func(*testing.T, *fixture){
		"conforms": conforms, "statements": statements, "refusals are durable": refusalsAreDurable, "expectations": expectations,
		"results": results, "read only": readOnly, "one trip": oneTrip, "forgotten during the fast path": forgottenDuringFastPath, "duplicates": duplicates, "too few arguments": tooFewArguments, "wrong digest after a restart": wrongDigest,
		"serialization": serialization40001, "locks": locks, "foreign transactions": foreign, "ended manually": endedManually,
		"lost connections": lostConnections, "crashes": crashes, "names": hostileIDs,
		"outlives its call": outlivesItsCall, "executes": executes, "executes reads": executesReads, "execute refusals": executeRefusals, "execute locks": executeLocks,
		"execute session killed": executeSessionKilled, "execute agent restarts": executeAgentRestarts, "execute limits": executeLimits, "one connection": oneConnection, "execute over HTTP": executeOverHTTP,
		"execute connections cut": executeConnectionsCut,
		"writes by functions":     writesByFunctions, "standby": standby, "pooler": behindPooler, "idle session ended": idleSessionEnded,
		"values": values, "arrays": arrays, "encodings": encodings, "definitions change": definitionsChange,
		"declared operations": declaredOperations, "declared statements are checked": declaredStatementsAreChecked,
		"roles": roles, "sessions": sessions, "schema in the DSN": schemaInDSN, "reads count": readsCount,
		"agent tables are protected": agentTablesAreProtected, "schema is optional": schemaIsOptional, "outdated functions": outdatedFunctions,
		"a commit overtakes prepares": commitOvertakesPrepares, "own votes": ownVotes,
		"stalled sessions are ended": stalledSessionsAreEnded, "update of a view is rejected": updateOfViewIsRejected,
		"queries may write": queriesMayWrite, "writes follow queries outside savepoints": writesFollowQueriesOutsideSavepoints,
		"functions cannot swallow lock timeouts": functionsCannotSwallowLockTimeouts, "slow work is not refused": slowWorkIsNotRefused,
		"warns of functions": warnsOfFunctions, "the fast path runs statements once": fastPathRunsStatementsOnce,
		"the fast path restores settings": fastPathRestoresSettings, "the fast path keeps checks deferred": fastPathKeepsChecksDeferred,
		"functions are hidden": functionsAreHidden, "a deferred trigger times out behind a pooler": deferredTriggerTimesOutBehindPooler,

		"an unused handler keeps the vote": unusedHandlerKeepsTheVote, "lock waits end in a full pool": lockWaitsEndInAFullPool,
		"the watcher cancels as the login role": watcherCancelsAsTheLoginRole, "the watcher may not cancel": watcherMayNotCancel,

		"a deferred trigger times out after many statements": deferredTriggerTimesOutAfterManyStatements,
		"a deferred trigger ends with its branch":            deferredTriggerEndsWithItsBranch,
		"unchanged functions are not searched":               unchangedFunctionsAreNotSearched,
		"initial modes name few constraints":                 initialModesNameFewConstraints,
		"hidden functions keep checks deferred":              hiddenFunctionsKeepChecksDeferred,
		"the fast path takes JSON lists":                     fastPathTakesJSONLists,

		"deleted rows are never omitted":               deletedRowsAreNeverOmitted,
		"a batch reports its first failure":            batchReportsItsFirstFailure,
		"a batch has the limits on results":            batchHasTheLimitsOnResults,
		"last writes are refused at their position":    lastWritesAreRefusedAtTheirPosition,
		"lists follow a changed column":                listsFollowAChangedColumn,
		"lists of enums skip the fast path":            listsOfEnumsSkipTheFastPath,
		"text never arrives in another encoding":       textNeverArrivesInAnotherEncoding,
		"an opening skips the work of an ended branch": openingSkipsTheWorkOfAnEndedBranch,
		"one-shot branches keep their level":           oneShotBranchesKeepTheirLevel,
		"a failed savepoint loses the branch":          failedSavepointLosesTheBranch,
		"tables without a replica identity":            tablesWithoutAReplicaIdentity,

		"branches take few round trips":            branchesTakeFewRoundTrips,
		"open branches keep plans unless pooled":   openBranchesKeepPlansUnlessPooled,
		"open branches survive lost statements":    openBranchesSurviveLostStatements,
		"open branches survive a lost response":    openBranchesSurviveLostResponse,
		"open branches need few privileges":        openBranchesNeedFewPrivileges,
		"open branches respect their row":          openBranchesRespectRowAndWatermark,
		"kept plans use the outcome table's index": keptPlansUseTheIndex,
	} {
		t.Run(name, func(t *testing.T) { test(t, b) })
	}
}

// database creates a database with the test tables and returns its DSN.
func (b *fixture) database(t *testing.T) string {
	t.Helper()
	name := fmt.Sprint("test", b.made.Add(1))
	if err := b.SQL(t.Context(), "postgres", "CREATE DATABASE "+name); err != nil {
		t.Fatal(err)
	}
	err := b.SQL(t.Context(), name, "CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0), note text)",
		"INSERT INTO account SELECT i, 100 FROM generate_series(1, 10) i", "CREATE TABLE effect (n bigserial, marker text NOT NULL)")
	if err != nil {
		t.Fatal(err)
	}
	return b.DSN(name)
}

// openAgent opens an agent without a listener; tests call its methods directly.
func openAgent(t *testing.T, dsn string, edit func(*agent.Settings, *Settings)) (*agent.Agent, *prometheus.Registry) {
	t.Helper()
	s := &Settings{Connection: agent.Connection{DSN: dsn}, LockTimeout: 300 * time.Millisecond}
	all := &agent.Settings{Service: "bank", Database: s, Coordinator: "http://127.0.0.1:1"}
	if edit != nil {
		edit(all, s)
	}
	s.AllowSQL = s.AllowSQL || s.Operations == ""
	if s.AllowSQL && s.Isolation == "" {
		s.Isolation = "serializable"
	}
	registry := prometheus.NewRegistry()
	a, err := agent.Open(t.Context(), all, "http://127.0.0.1:2/assent", registry, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(a.Close)
	return a, registry
}

func start(t *testing.T, dsn string, edit func(*Settings)) *database {
	t.Helper()
	a, _ := openAgent(t, dsn, func(_ *agent.Settings, s *Settings) {
		if edit != nil {
			edit(s)
		}
	})
	return databaseOf(a)
}

func databaseOf(a *agent.Agent) *database { return a.Resource().(*database) } //nolint:forcetypeassert // created by Open

// tryOpen opens and closes an agent, and returns the error.
func tryOpen(ctx context.Context, dsn string) error {
	a, err := agent.Open(ctx, &agent.Settings{Service: "a", Database: &Settings{Connection: agent.Connection{DSN: dsn}}, Coordinator: "http://127.0.0.1:1"}, "http://127.0.0.1:2", nil, slog.New(slog.DiscardHandler))
	if err == nil {
		a.Close()
	}
	return err
}

func open(t *testing.T, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open("pgx", dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

func queryValue[T any](t *testing.T, db *sql.DB, query string, args ...any) (v T) {
	t.Helper()
	if err := db.QueryRowContext(t.Context(), query, args...).Scan(&v); err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return v
}

func mustExec(t *testing.T, db *sql.DB, statement string) {
	t.Helper()
	if _, err := db.ExecContext(t.Context(), statement); err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
}

var lastID atomic.Uint32

func newID() string { return fmt.Sprintf("01a20000-0000-7000-8000-%012x", lastID.Add(1)) }

func prepareCall(id string, payloads ...string) *participant.Call {
	c := &participant.Call{
		Phase: participant.PhasePrepare, Cluster: cluster, Transaction: id, Branch: 1, Service: "bank", Attempt: 1, Term: 1,
		Token: "1", Shards: 1, Count: len(payloads),
	}
	for _, p := range payloads {
		c.Operations = append(c.Operations, json.RawMessage(p))
	}
	c.Digest = participant.Digest(c.Operations)
	return c
}

func finishCall(id string, phase participant.Phase) *participant.Call {
	return &participant.Call{Phase: phase, Cluster: cluster, Transaction: id, Branch: 1, Service: "bank", Attempt: 1, Term: 1, Token: "1", Shards: 1}
}

func vote(t *testing.T, a *database, c *participant.Call, want, reason string) participant.Vote {
	t.Helper()
	v, err := a.Prepare(t.Context(), c)
	if err != nil || v.Vote != want || !strings.Contains(v.Reason, reason) {
		t.Fatalf("%s: voted %+v, %v; want %s with %q", c.Operations, v, err, want, reason)
	}
	return v
}

func finish(t *testing.T, a *database, id string, phase participant.Phase, want participant.Outcome) {
	t.Helper()
	if o, err := a.Finish(t.Context(), finishCall(id, phase)); err != nil || o != want {
		t.Fatalf("%s: %s, %v; want %s", phase, o, err, want)
	}
}

func op(statements ...string) string { return `{"statements":[` + strings.Join(statements, ",") + `]}` }

const take5 = `{"sql":"UPDATE account SET balance = balance - $1 WHERE id = $2","args":[5,1],"expect":{"rows":1}}`

func prepared(t *testing.T, db *sql.DB) int {
	t.Helper()
	return queryValue[int](t, db, `SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()`)
}

func conforms(t *testing.T, b *fixture) {
	dsn := b.database(t)
	db := open(t, dsn)
	var a *database
	var server *httptest.Server
	begin := func() string {
		a = start(t, dsn, nil)
		server = httptest.NewServer(participant.NewHandler("bank", a, participant.Limits{}, slog.New(slog.DiscardHandler)))
		return server.URL
	}
	end := func() {
		server.CloseClientConnections()
		server.Close()
		a.Close()
	}
	url := begin()
	t.Cleanup(func() { server.Close() })
	insert := func(marker string) string {
		return fmt.Sprintf(`{"sql":"INSERT INTO effect (marker) VALUES ($1)","args":[%q],"expect":{"rows":1}}`, marker)
	}
	rmtest.Run(t, rmtest.Target{
		Service: "bank", BaseURL: url,
		Succeed: func(m string) json.RawMessage { return json.RawMessage(op(insert(m))) },
		Refuse: func(m string) json.RawMessage {
			return json.RawMessage(op(insert(m), `{"sql":"UPDATE account SET balance = -1 WHERE id = 1"}`))
		},
		ReadOnly: func(string) json.RawMessage { return json.RawMessage(op(`{"sql":"SELECT count(*) FROM account"}`)) },
		Results: func(m string) json.RawMessage {
			return json.RawMessage(op(fmt.Sprintf(`{"sql":"INSERT INTO effect (marker) VALUES ($1) RETURNING n","args":[%q]}`, m)))
		},
		Observe: func(m string) json.RawMessage {
			return json.RawMessage(op(fmt.Sprintf(`{"sql":"SELECT count(*) FROM effect WHERE marker = $1","args":[%q]}`, m)))
		},
		Effects: func(ctx context.Context, m string) (n int, err error) {
			return n, db.QueryRowContext(ctx, `SELECT count(*) FROM effect WHERE marker = $1`, m).Scan(&n)
		},
		Restart:  func(context.Context) (string, error) { end(); return begin(), nil },
		OnePhase: true, Execute: true, InDoubt: true, VolatileResults: true, NoTerms: true, NoTokens: true,
	})
}

// Invalid payloads are rejected with their cause.
func statements(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	for payload, reason := range map[string]string{
		`1`:                 "the payload is not",
		`{}`:                "0 statements",
		`{"statements":[]}`: "0 statements",
		`{"statements":[{"sql":"SELECT 1"}],"x":1}`: "unknown field",
		op(`{"sql":" "}`):                                                             "is empty",
		op(`{"sql":"SELECT 1","expect":{}}`):                                          "rows must be set",
		op(`{"sql":"SELECT 1","expect":{"rows":-1}}`):                                 "rows must be set",
		op(`{"sql":"COMMIT"}`):                                                        "begins and ends the transaction",
		op(`{"sql":"/* a /* b */ c */ -- d\n rollback"}`):                             "begins and ends the transaction",
		op(take5, `{"sql":" ; COMMIT"}`):                                              "begins and ends the transaction",
		op(take5, `{"sql":"-- a\rCOMMIT"}`):                                           "begins and ends the transaction",
		op(`{"sql":"SELECT -- a\rpg_advisory_lock(1)"}`):                              "advisory lock",
		op(`{"sql":"SET search_path = x"}`):                                           "begins and ends the transaction",
		op(`{"sql":"UPDATE account SET note = 'x'; COMMIT"}`):                         "42601",
		op(`{"sql":"UPDATE nothing SET x = 1"}`):                                      "42P01",
		op(`{"sql":"UPDATE account SET balance = ? WHERE id = 1","args":[1]}`):        "use $1, $2",
		`{"commands":[{"op":"get","key":"a"}]}`:                                       "for a Redis agent",
		op(`{"sql":"SELEC 1"}`):                                                       "42601",
		op(`{"sql":"UPDATE account SET balance = $1 WHERE id = 1","args":["many"]}`):  "22P02",
		op(`{"sql":"UPDATE account SET balance = 1 WHERE id = $1","args":[1,2]}`):     "operations[0].statements[0]",
		op(`{"sql":"UPDATE account SET note = $1 WHERE id = 1","args":["a\u0000b"]}`): "NUL",
		op(`{"sql":"CREATE TEMP TABLE x (a int)"}`):                                   "temporary",
		op(`{"sql":"SELECT i FROM generate_series(1, 2000) i"}`):                      "returns more than",
		op(`{"sql":"SELECT repeat('x', 300000)"}`):                                    "returns more than",
		op(take5, `{"sql":"UPDATE account SET balance = balance / 0 WHERE id = 2"}`):  "22012",
	} {
		vote(t, a, prepareCall(newID(), payload), "no", reason)
	}
	if n := queryValue[int](t, db, `SELECT sum(balance) FROM account`); n != 1000 || prepared(t, db) != 0 {
		t.Errorf("after the rejected statements: total balance = %d, prepared = %d; want 1000 and 0", n, prepared(t, db))
	}
	// Arguments of every JSON type keep their value.
	id := newID()
	vote(t, a, prepareCall(id, op(
		`{"sql":"UPDATE account SET balance = $1, note = $2 WHERE id = $3","args":[9007199254740993,"it's \"ü\" ; --",1]}`,
		`{"sql":"UPDATE account SET note = $1 WHERE id = 2","args":[null]}`,
		`{"sql":"UPDATE account SET note = ($1::jsonb -> 'a')::text || $2::bool::text WHERE id = 3","args":[{"a":[1,{"b":2}]},true]};`[:len(`{"sql":"UPDATE account SET note = ($1::jsonb -> 'a')::text || $2::bool::text WHERE id = 3","args":[{"a":[1,{"b":2}]},true]}`)],
		`{"sql":"UPDATE account SET note = 'semicolon' WHERE id = 4;  ","expect":{"rows":1}}`,
		`{"sql":"UPDATE account SET note = 'comment' WHERE id = 5 -- five","expect":{"rows":1}}`,
		`{"sql":"WITH a AS (SELECT 6 AS id) UPDATE account SET note = 'with' FROM a WHERE account.id = a.id","expect":{"rows":1}}`,
	)), "yes", "")
	finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
	got := queryValue[string](t, db, `SELECT string_agg(coalesce(note, 'NULL'), '|' ORDER BY id) FROM account WHERE id < 7`)
	if want := `it's "ü" ; --|NULL|[1, {"b": 2}]true|semicolon|comment|with`; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if n := queryValue[int64](t, db, `SELECT balance FROM account WHERE id = 1`); n != 9007199254740993 {
		t.Errorf("a large number arrived as %d, want 9007199254740993", n)
	}
}

func refusalsAreDurable(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	for _, onePhase := range []bool{false, true} {
		c := prepareCall(newID(), op(`{"sql":"UPDATE account SET balance = balance - 200 WHERE id = 1"}`))
		c.OnePhase = onePhase
		vote(t, a, c, "no", "23514")
		mustExec(t, db, `UPDATE account SET balance = 1000 WHERE id = 1`) // the statement would now succeed
		vote(t, a, c, "no", "23514")
		again := start(t, dsn, nil)
		vote(t, again, c, "no", "23514")
		mustExec(t, db, `UPDATE account SET balance = 100 WHERE id = 1`)
	}
}

func expectations(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	vote(t, a, prepareCall(newID(), op(take5)), "yes", "") // binds the cluster, which enables the fast path
	for i := range 3 {
		none := `{"sql":"UPDATE account SET balance = 0 WHERE id = 77","expect":{"rows":1}}`
		two := `{"sql":"DELETE FROM account WHERE id IN (8, 9)","expect":{"rows":1}}`
		vote(t, a, prepareCall(newID(), op(`{"sql":"INSERT INTO effect (marker) VALUES ('x')"}`, none)), "no", "expected 1 rows, got 0")
		vote(t, a, prepareCall(newID(), op(two)), "no", "operations[0].statements[0]: expected 1 rows, got 2")
		vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT 1 FROM account","expect":{"rows":3}}`)), "no", "expected 3 rows, got 10")
		vote(t, a, prepareCall(newID(), op(`{"sql":"INSERT INTO effect (marker) VALUES ('y') RETURNING n","expect":{"rows":2}}`)), "no", "expected 2 rows, got 1")
		if n := prepared(t, db); n != 1 {
			t.Fatalf("round %d: %d transactions are prepared, want only the first", i, n)
		}
	}
	if n := queryValue[int](t, db, `SELECT count(*) FROM effect`); n != 0 {
		t.Errorf("%d effects of refused branches, want 0", n)
	}
}

func results(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a := start(t, dsn, nil)
	id := newID()
	v := vote(t, a, prepareCall(id,
		op(`{"sql":"UPDATE account SET balance = balance - 1 WHERE id = 1 RETURNING id, balance, note"}`, take5),
		op(`{"sql":"SELECT 1.50::numeric AS n, true AS b, '{\"k\":[1]}'::jsonb AS j, 'te\"xt' AS t, 'NaN'::float8 AS nan, DATE '2026-01-02' AS d, '\\x00ff'::bytea AS raw"}`)), "yes", "")
	want := []string{
		`{"statements":[{"row_count":1,"rows":[{"id":1,"balance":99,"note":null}]},{"row_count":1}]}`,
		`{"statements":[{"row_count":1,"rows":[{"n":1.50,"b":true,"j":{"k":[1]},"t":"te\"xt","nan":"NaN","d":"2026-01-02","raw":"\\x00ff"}]}]}`,
	}
	for i := range want {
		if i >= len(v.Results) || string(v.Results[i]) != want[i] {
			t.Errorf("result %d:\ngot  %s\nwant %s", i, v.Results, want[i])
		}
	}
	if again := vote(t, a, prepareCall(id,
		op(`{"sql":"UPDATE account SET balance = balance - 1 WHERE id = 1 RETURNING id, balance, note"}`, take5),
		op(`{"sql":"SELECT 1.50::numeric AS n, true AS b, '{\"k\":[1]}'::jsonb AS j, 'te\"xt' AS t, 'NaN'::float8 AS nan, DATE '2026-01-02' AS d, '\\x00ff'::bytea AS raw"}`)), "yes", ""); len(again.Results) != 2 {
		t.Errorf("a duplicate got %s", again.Results)
	}
	finish(t, a, id, participant.PhaseRollback, participant.OutcomeRolledBack)
}

func deletedRowsAreNeverOmitted(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	large := func(sql string) (operations []string) {
		for id := 1; id <= 3; id++ {
			operations = append(operations, op(fmt.Sprintf(`{"sql":%q,"args":[%d]}`, fmt.Sprintf(sql, "RETURNING repeat('x', 200000)"), id)))
		}
		return operations
	}
	for _, sql := range []string{"DELETE FROM account WHERE id = $1 %s", "WITH gone AS (DELETE FROM account WHERE id = $1 %s) SELECT * FROM gone"} {
		for _, onePhase := range []bool{false, true} {
			call := prepareCall(newID(), large(sql)...)
			call.OnePhase = onePhase
			vote(t, a, call, "no", "the rows that it has deleted cannot be returned")
		}
	}
	if n := queryValue[int](t, db, "SELECT count(*) FROM account"); n != 10 {
		t.Errorf("%d of 10 accounts are left", n)
	}
	id := newID()
	if v := vote(t, a, prepareCall(id, large("UPDATE account SET balance = 1 WHERE id = $1 %s")...), "yes", ""); !v.ResultsOmitted {
		t.Errorf("the vote has %d results, want them omitted", len(v.Results))
	}
	finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
}

func readOnly(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	v := vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT balance FROM account WHERE id = $1","args":[1]}`)), "read_only", "")
	if len(v.Results) != 1 || !strings.Contains(string(v.Results[0]), `"balance":100`) || prepared(t, db) != 0 {
		t.Errorf("%s, %d prepared", v.Results, prepared(t, db))
	}
	// A query that writes does not vote read_only.
	mustExec(t, db, `CREATE FUNCTION spend() RETURNS bigint LANGUAGE sql AS 'UPDATE account SET balance = balance - 7 WHERE id = 2 RETURNING balance'`)
	for _, text := range []string{"SELECT spend()", "SELECT balance FROM account WHERE id = 2 FOR UPDATE"} {
		id := newID()
		vote(t, a, prepareCall(id, op(`{"sql":"`+text+`"}`)), "yes", "")
		finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
	}
	if n := queryValue[int](t, db, `SELECT balance FROM account WHERE id = 2`); n != 93 {
		t.Errorf("balance %d, want 93", n)
	}
}

// The fast path is used, leaves its session clean, and agrees with the SDK's path.
func oneTrip(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, func(s *Settings) { s.MaxConnections = 1 }), open(t, dsn)
	vote(t, a, prepareCall(newID(), op(take5)), "yes", "") // the first binds the cluster
	mustExec(t, db, `UPDATE account SET balance = 1000 WHERE id > 1`)
	for i := range 30 {
		id, account := newID(), 2+i%9
		good := op(fmt.Sprintf(`{"sql":"UPDATE account SET balance = balance - 1 WHERE id = $1","args":[%d],"expect":{"rows":1}}`, account))
		bad := op(fmt.Sprintf(`{"sql":"UPDATE account SET balance = balance - 5000 WHERE id = %d /* %d */"}`, account, i))
		vote(t, a, prepareCall(id, good), "yes", "")
		vote(t, a, prepareCall(newID(), bad), "no", "23514") // on the same session
		phase, want := participant.PhaseCommit, participant.OutcomeCommitted
		if i%3 == 0 {
			phase, want = participant.PhaseRollback, participant.OutcomeRolledBack
		}
		finish(t, a, id, phase, want)
	}
	if n := queryValue[int](t, db, `SELECT sum(balance) FROM account WHERE id > 1`); n != 9000-20 {
		t.Errorf("sum %d, want %d", n, 9000-20)
	}
	if fast, slow := testutil.ToFloat64(a.metrics.fast), testutil.ToFloat64(a.metrics.slow); fast != 30 || slow != 30 {
		t.Errorf("fast path = %v, slow path = %v; want 30 branches each", fast, slow)
	}
	// More statements than the cache holds.
	for i := range maxTexts + 20 {
		id := newID()
		vote(t, a, prepareCall(id, op(fmt.Sprintf(`{"sql":"UPDATE account SET balance = balance + 0 WHERE id = 3 /* %d */"}`, i))), "yes", "")
		finish(t, a, id, participant.PhaseRollback, participant.OutcomeRolledBack)
	}
	if n := queryValue[int](t, db, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state LIKE 'idle in%'`); n != 0 {
		t.Errorf("%d sessions are left in a transaction, want 0", n)
	}
}

// A late prepare waits for a tombstone, which is then deleted because its transaction is
// forgotten. The watermark check must see that at every isolation level.
func forgottenDuringFastPath(t *testing.T, b *fixture) {
	for _, level := range []string{"serializable", "repeatable read", "read committed"} {
		dsn := b.database(t)
		db := open(t, dsn)
		a := start(t, dsn, func(s *Settings) { s.Isolation, s.LockTimeout = level, 20*time.Second })
		vote(t, a, prepareCall(newID(), op(`{"sql":"UPDATE account SET note = 'bound' WHERE id = 10"}`)), "yes", "")
		id := newID()
		lock, err := db.Begin()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := lock.Exec(`INSERT INTO assent_outcome (txn, branch, state, digest, op_count, one_phase, token, term, home, updated_ms)
			VALUES ($1, 1, 'rolled_back', '', 1, false, '', 1, 0, 0)`, id); err != nil {
			t.Fatal(err)
		}
		script, ok := a.worker.SDK.Script(prepareCall(id, op(take5)))
		if !ok {
			t.Fatal("no script")
		}
		work, ok := a.plainWork(t.Context(), prepareCall(id, op(take5)))
		if !ok {
			t.Fatal("not plain")
		}
		done := make(chan bool, 1)
		go func() {
			ok, _ := a.prepareInOneTrip(context.WithoutCancel(t.Context()), &script, work)
			done <- ok
		}()
		testkit.Eventually(t, func() error {
			if queryValue[int](t, db, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`) != 1 {
				return errors.New("nobody waits for the row")
			}
			return nil
		})
		mustExec(t, db, `INSERT INTO assent_watermark (shards, shard, forgotten) VALUES (1, 0, 'ff'), (0, 0, '')
			ON CONFLICT (shards, shard) DO UPDATE SET forgotten = excluded.forgotten`)
		if err := lock.Rollback(); err != nil {
			t.Fatal(err)
		}
		if <-done || queryValue[int](t, db, `SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database() AND gid LIKE '%' || $1 || '%'`, id) != 0 {
			t.Errorf("%q: a forgotten transaction was prepared", level)
		}
		vote(t, a, prepareCall(id, op(take5)), "no", "ended")
	}
}

// A statement with more placeholders than arguments must not see the parameters
// of the agent's own statements.
func tooFewArguments(t *testing.T, b *fixture) {
	a := start(t, b.database(t), nil)
	vote(t, a, prepareCall(newID(), op(take5)), "yes", "")
	for _, sql := range []string{`{"sql":"UPDATE account SET note = $2 WHERE id = $1","args":[7]}`, `{"sql":"UPDATE account SET note = $3::text WHERE id = 8","expect":{"rows":1}}`} {
		vote(t, a, prepareCall(newID(), op(sql)), "no", "")
	}
}

// Concurrent duplicates in two processes execute once.
func duplicates(t *testing.T, b *fixture) {
	dsn := b.database(t)
	agents := []*database{start(t, dsn, nil), start(t, dsn, nil)}
	db := open(t, dsn)
	vote(t, agents[0], prepareCall(newID(), op(`{"sql":"UPDATE account SET note = 'bound' WHERE id = 10"}`)), "yes", "")
	for range 20 {
		id := newID()
		c := prepareCall(id, op(`{"sql":"INSERT INTO effect (marker) VALUES ($1)","args":["`+id+`"]}`))
		var wg sync.WaitGroup
		var yes atomic.Int32
		for i := range 6 {
			wg.Go(func() {
				v, err := agents[i%2].Prepare(context.Background(), c)
				if err == nil && v.Vote != "yes" {
					t.Errorf("voted %+v", v)
				}
				if err == nil {
					yes.Add(1)
				}
			})
		}
		wg.Wait()
		if yes.Load() == 0 {
			t.Error("no duplicate received a yes vote")
		}
		finish(t, agents[1], id, participant.PhaseCommit, participant.OutcomeCommitted)
		finish(t, agents[0], id, participant.PhaseCommit, participant.OutcomeCommitted)
		if n := queryValue[int](t, db, `SELECT count(*) FROM effect WHERE marker = $1`, id); n != 1 {
			t.Fatalf("%d effects, want 1", n)
		}
	}
}

func wrongDigest(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a := start(t, dsn, nil)
	vote(t, a, prepareCall(newID(), op(`{"sql":"UPDATE account SET note = 'bound' WHERE id = 10"}`)), "yes", "")
	id := newID()
	vote(t, a, prepareCall(id, op(take5)), "yes", "")
	a.Close()
	again := start(t, dsn, nil)
	vote(t, again, prepareCall(id, op(`{"sql":"UPDATE account SET balance = 0 WHERE id = 1"}`)), "no", "")
	vote(t, again, prepareCall(id, op(take5)), "yes", "")
	finish(t, again, id, participant.PhaseCommit, participant.OutcomeCommitted)
}

// Work that conflicts with a prepared branch gets no vote until the branch has ended, unless waiting might deadlock
// across databases: then the older transaction votes a retryable no.
func serialization40001(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	// Write skew: each branch reads what the other writes. The prepared branch cannot be the victim.
	skew := func(read, write int) string {
		return op(fmt.Sprintf(`{"sql":"UPDATE account SET balance = balance - (SELECT sum(balance) FROM account WHERE id = %d)/10 WHERE id = %d"}`, read, write))
	}
	older, mayWait, onePhase := prepareCall(newID(), skew(2, 1)), prepareCall(newID(), skew(2, 1)), prepareCall(newID(), skew(2, 1))
	mayWait.MayWait, onePhase.OnePhase = true, true
	blocker := newID()
	younger := prepareCall(newID(), skew(2, 1))
	vote(t, a, prepareCall(blocker, skew(1, 2)), "yes", "")
	vote(t, a, older, "no", "40001")
	// The vote is stored, so another process repeats it.
	if v := vote(t, start(t, dsn, nil), older, "no", "40001, retryable: "); !v.Retryable {
		t.Errorf("the older transaction voted %+v", v)
	}
	for _, c := range []*participant.Call{mayWait, onePhase, younger} {
		if v, err := a.Prepare(t.Context(), c); !errors.Is(err, participant.ErrOverloaded) {
			t.Errorf("%+v voted %+v, %v", c, v, err)
		}
	}
	finish(t, a, mayWait.Transaction, participant.PhaseRollback, participant.OutcomeRolledBack)
	finish(t, a, blocker, participant.PhaseCommit, participant.OutcomeCommitted)
	if v := vote(t, a, mayWait, "no", "rolled back"); v.Retryable {
		t.Errorf("after its rollback: %+v", v)
	}
	if n := queryValue[int](t, db, `SELECT balance FROM account WHERE id = 1`); n != 100 {
		t.Errorf("balance after a failed attempt = %d, want 100", n)
	}
	vote(t, a, younger, "yes", "")
	finish(t, a, younger.Transaction, participant.PhaseCommit, participant.OutcomeCommitted)
	if n := queryValue[int](t, db, `SELECT balance FROM account WHERE id = 1`); n != 91 {
		t.Errorf("balance %d, want 91", n)
	}
}

func locks(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	held := newID()
	vote(t, a, prepareCall(held, op(take5)), "yes", "")
	if v := vote(t, a, prepareCall(newID(), op(take5)), "no", "retryable"); !v.Retryable {
		t.Errorf("a lock timeout: %+v", v)
	}
	vote(t, a, prepareCall(newID(), op(`{"sql":"SELECT pg_sleep(9)"}`)), "no", "57014")
	finish(t, a, held, participant.PhaseRollback, participant.OutcomeRolledBack)
	id := newID()
	vote(t, a, prepareCall(id, op(take5)), "yes", "")
	finish(t, a, id, participant.PhaseCommit, participant.OutcomeCommitted)
	if n := queryValue[int](t, db, `SELECT balance FROM account WHERE id = 1`); n != 95 {
		t.Errorf("balance %d, want 95", n)
	}
}

// Only valid ids reach the name of a prepared transaction.
func hostileIDs(t *testing.T, b *fixture) {
	dsn := b.database(t)
	a, db := start(t, dsn, nil), open(t, dsn)
	vote(t, a, prepareCall(newID(), op(take5)), "yes", "")
	for _, edit := range []func(*participant.Call){
		func(c *participant.Call) { c.Transaction = "x'; DROP TABLE account; --" },
		func(c *participant.Call) { c.Cluster = "'; DROP TABLE account; --" },
		func(c *participant.Call) { c.Cluster = strings.Repeat("1", 32) },
		func(c *participant.Call) { c.Digest = "'; DROP TABLE account; --" },
	} {
		c := prepareCall(newID(), op(`{"sql":"UPDATE account SET note = 'bad' WHERE id = 2"}`))
		edit(c)
		if v, err := a.Prepare(t.Context(), c); err == nil && v.Vote != "no" {
			t.Errorf("%+v: vote = %+v, want no or an error", c, v)
		}
	}
	if prepared(t, db) != 1 {
		t.Error("something was prepared")
	}
	_ = queryValue[int](t, db, `SELECT count(*) FROM account`)
}

// Errors of Open name the fix and omit the password.
func TestOpenErrorsNameTheFixAndOmitThePassword(t *testing.T) {
	c := pgtest.Start(t)
	secret := strings.Replace(c.DSN("postgres"), "postgres@", "postgres:s3cret@", 1)
	for dsn, want := range map[string]string{
		"postgres://u:s3cret@[::1/db":                             "cannot be parsed",
		"host=h password=s3cret a-b=1":                            "cannot be parsed", // the driver would take it for a parameter
		"postgres://u:s3cret@h/d?sslmode=required":                "an invalid sslmode",
		"postgres://u:s3cret@h:5.432/d":                           "invalid port",
		strings.Replace(secret, "/postgres?", "/absent?", 1):      "absent",
		strings.Replace(secret, fmt.Sprint(":", c.Port), ":1", 1): "",
		secret + "&options=-c%20synchronous_commit%3Doff":         "synchronous_commit",
	} {
		err := tryOpen(t.Context(), dsn)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("want %q: %v", want, err)
		}
	}
}

// Branches beyond max_prepared_transactions vote no.
func TestBranchesBeyondMaxPreparedTransactionsVoteNo(t *testing.T) {
	c := pgtest.Start(t, "max_prepared_transactions = 2")
	if err := c.SQL(t.Context(), "postgres", "CREATE TABLE account (id int PRIMARY KEY)"); err != nil {
		t.Fatal(err)
	}
	a := start(t, c.DSN("postgres"), nil)
	ids := []string{newID(), newID()}
	for i, id := range ids {
		vote(t, a, prepareCall(id, op(fmt.Sprintf(`{"sql":"INSERT INTO account VALUES (%d)"}`, i))), "yes", "")
	}
	vote(t, a, prepareCall(newID(), op(`{"sql":"INSERT INTO account VALUES (9)"}`)), "no", "max_prepared_transactions")
	finish(t, a, ids[0], participant.PhaseCommit, participant.OutcomeCommitted)
	vote(t, a, prepareCall(newID(), op(`{"sql":"INSERT INTO account VALUES (10)"}`)), "yes", "")
}
