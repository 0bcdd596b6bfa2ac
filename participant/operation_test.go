package participant_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/assent-tx/assent/participant"
)

func noWork(context.Context, *sql.Tx, participant.Request) (json.RawMessage, error) { return nil, nil }

func noFinish(context.Context, *sql.Tx, participant.Request) error { return nil }

func withOperations(operations map[string]participant.Operation) func(*participant.Config) {
	return func(c *participant.Config) { c.Handler, c.Operations = nil, operations }
}

func TestOperationsAreDispatched(t *testing.T) {
	var calls []string
	record := func(phase string) func(context.Context, *sql.Tx, participant.Request) error {
		return func(_ context.Context, _ *sql.Tx, r participant.Request) error {
			calls = append(calls, fmt.Sprint(phase, r.Index))
			return nil
		}
	}
	echo := func(ctx context.Context, tx *sql.Tx, r participant.Request) (json.RawMessage, error) {
		var args struct{ N int }
		if err := r.Decode(&args); err != nil {
			return nil, err
		}
		return fmt.Append(nil, args.N), record("prepare")(ctx, tx, r)
	}
	db := openLedger(t, ledgerFile(t))
	p := start(t, db, withOperations(map[string]participant.Operation{
		"write": {Prepare: echo, Commit: record("commit"), Rollback: record("rollback")},
		"read":  {Prepare: echo, ReadOnly: true},
		"wrong": {ReadOnly: true, Prepare: func(context.Context, *sql.Tx, participant.Request) (json.RawMessage, error) {
			return nil, participant.ReadOnly
		}},
	}))
	expectCalls := func(want string) {
		t.Helper()
		if got := strings.Join(calls, " "); got != want {
			t.Errorf("calls: %s; want %s", got, want)
		}
		calls = nil
	}
	const write, read = `{"op":"write","n":1}`, `{"op":"read","n":2}`

	a, b, c, d := newID(), newID(), newID(), newID()
	if v := vote(t, p, prepareCall(a, write, read, write), "yes"); fmt.Sprintf("%s", v.Results) != "[1 2 1]" {
		t.Errorf("results: %s", v.Results)
	}
	finish(t, p, a, participant.PhaseRollback, participant.OutcomeRolledBack)
	expectCalls("prepare0 prepare1 prepare2 rollback2 rollback0")

	execute(t, p, executeCall(b, 0, write), "1")
	vote(t, p, prepareRest(b, 1, write, read), "yes") // the executed write counts
	finish(t, p, b, participant.PhaseCommit, participant.OutcomeCommitted)
	expectCalls("prepare0 prepare1 commit0")

	onePhase := prepareCall(c, write, write)
	onePhase.OnePhase = true
	vote(t, p, onePhase, "yes")
	expectCalls("prepare0 prepare1 commit0 commit1")

	vote(t, p, prepareCall(d, read, read), "read_only")
	expectCalls("prepare0 prepare1")

	for payload, want := range map[string]string{
		`{"op":"other"}`:          `unknown operation "other"; the service has: read, write, wrong`,
		`{"Op":"write"}`:          `"op" names an operation`,
		`{"op":1}`:                `"op" names an operation`,
		`["write"]`:               `"op" names an operation`,
		`{"op":"write","n":true}`: "invalid payload",
		`{"op":"wrong"}`:          "Operation.ReadOnly",
	} {
		if v := vote(t, p, prepareCall(newID(), write, payload), "no"); !strings.Contains(v.Reason, want) {
			t.Errorf("%s: unexpected reason %s", payload, v.Reason)
		}
	}

	// A version of the service that lacks the operation must leave the branch prepared, for a version that
	// has the operation.
	e := newID()
	vote(t, p, prepareCall(e, write), "yes")
	other := start(t, db, withOperations(map[string]participant.Operation{"read": {Prepare: noWork, ReadOnly: true}}))
	if o, err := other.Finish(t.Context(), finishCall(e, participant.PhaseCommit)); err == nil {
		t.Errorf("commit of an unknown operation: %s", o)
	}
	status(t, p, e, participant.OutcomePrepared)
}

func TestOperationsAreRegistered(t *testing.T) {
	want := participant.Declaration{Params: map[string]string{"id": "integer"}, Locks: []participant.LockTemplate{{Key: "room/{id}", Mode: "shared"}}}
	book := new(hotel).rooms()["book"]
	book.Params, book.Locks = want.Params, want.Locks
	r := start(t, openLedger(t, ledgerFile(t)), func(c *participant.Config) {
		withOperations(map[string]participant.Operation{"look": {Params: want.Params, Locks: want.Locks, ReadOnly: true, Prepare: noWork}})(c)
		c.Actions = map[string]participant.Action{"book": book}
	}).Registration("http://hotel.test/assent")
	action := participant.Declaration{Params: r.Actions["book"].Params, Locks: r.Actions["book"].Locks}
	if !reflect.DeepEqual(r.Operations["look"], want) || !reflect.DeepEqual(action, want) || r.HTTP.Execute == "" || r.Actions["book"].Undo == "" {
		t.Errorf("registration: %+v", r)
	}
}

func TestBadOperationsAreRejected(t *testing.T) {
	db := openLedger(t, ledgerFile(t))
	only := func(op participant.Operation) map[string]participant.Operation {
		return map[string]participant.Operation{"op": op}
	}
	complete, greet := participant.Operation{Prepare: noWork, Commit: noFinish, Rollback: noFinish}, new(hotel).rooms()["greet"]
	greet.Locks = []participant.LockTemplate{{Key: "lobby"}}
	for want, cfg := range map[string]participant.Config{
		"has no Prepare":            {Dialect: participant.SQLite(), Operations: only(participant.Operation{})},
		"needs Commit and Rollback": {Dialect: participant.SQLite(), Operations: only(participant.Operation{Prepare: noWork, Commit: noFinish})},
		"is ReadOnly":               {Dialect: participant.SQLite(), Operations: only(participant.Operation{Prepare: noWork, Commit: noFinish, ReadOnly: true})},
		"the database commits":      {Dialect: participant.MySQLPrepared(), Operations: only(complete)},
		"takes the place":           {Dialect: participant.SQLite(), Operations: only(complete), Handler: ledger{}},
		"but no Undo":               {Dialect: participant.SQLite(), Actions: map[string]participant.Action{"greet": greet}},
	} {
		cfg.Service, cfg.DB = "ledger", db
		if _, err := participant.New(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestWriteUnderSharedKeysIsDeclared(t *testing.T) {
	shared := []participant.LockTemplate{{Key: "log", Mode: "shared"}}
	end := func(context.Context, *sql.Tx, participant.Request) error { return nil }
	declared := start(t, openLedger(t, ledgerFile(t)), withOperations(map[string]participant.Operation{
		"append": {Locks: shared, Prepare: noWork, Commit: end, Rollback: end},
		"count":  {Locks: shared, Prepare: noWork, ReadOnly: true},
	})).Registration("http://log.test").Operations
	if !declared["append"].Writes || declared["count"].Writes {
		t.Errorf("got %+v, want only append to write", declared)
	}
}
