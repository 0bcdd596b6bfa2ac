//go:build integration

package ways

import (
	"context"
	"database/sql"
	"errors"

	"github.com/assent-tx/assent"
)

// way is one way to run a transaction.
type way struct {
	name string
	run  func(ctx context.Context, a *attempt) error
	// decides is the last call to the agent before the decision. The database's keys must stay locked until the
	// agent has responded to the call named by ends.
	decides, ends string

	onePhase    bool // the transaction has no branch at the partner
	batched     bool
	interactive bool
	local       bool // the application's COMMIT decides
}

var (
	oneShot   = way{name: "oneshot", run: submit, decides: "prepare", ends: "commit"}
	ownBranch = way{name: "own", run: runOwn, decides: "vote", ends: "commit", interactive: true}

	// ways are all the ways to run a transaction.
	ways = []way{
		oneShot,
		{name: "onephase", run: submit, decides: "prepare", ends: "prepare", onePhase: true},
		{name: "batch", run: submit, decides: "prepare", ends: "commit", batched: true},
		{name: "steps", run: runSteps, decides: "prepare", ends: "commit", interactive: true},
		{name: "commit", run: commit, decides: "check", ends: "check", local: true},
		{name: "reserve", run: reserveFirst, decides: "check", ends: "check", local: true},
		ownBranch,
	}
)

// clientCommits reports whether the application acts again after the coordinator has accepted its work.
func (w way) clientCommits() bool { return w.interactive || w.local }

// work inserts one entry into the database, and prepares a branch at the partner.
type work struct {
	name    string
	actions []assent.Operation
	id      string  // optional; an interactive transaction cannot choose its id
	key     *string // the optional idempotency key
	// locksRow makes the application's own SQL lock a row. A local commit then locks no key of the database.
	locksRow bool
	// beforeCommit runs at the last moment at which the application can give up, if the way has such a moment.
	beforeCommit func(context.Context) error
	resends      bool // every response is lost once
	defers       bool // a step runs at the prepare, not at once
}

// attempt is one call of the Go client.
type attempt struct {
	work
	way    way
	cell   *cell
	client *assent.Client
	tap    *tap

	done chan struct{}
	err  error // valid once done is closed
}

func (a *attempt) entry() assent.Operation {
	return assent.Operation{Service: database, Payload: map[string]string{"op": "enter", "account": a.cell.account, "name": a.name}}
}

func (a *attempt) atPartner() []assent.Operation {
	if a.way.onePhase {
		return a.actions
	}
	branch := assent.Operation{Service: a.cell.partner.name, Payload: "write", Locks: []assent.Lock{assent.Exclusive(a.name)}}
	return append([]assent.Operation{branch}, a.actions...)
}

func (a *attempt) submission(first ...assent.Operation) assent.Submission {
	return assent.Submission{ID: a.id, IdempotencyKey: a.key, Timeout: never, Operations: append(first, a.atPartner()...)}
}

func (a *attempt) insert(ctx context.Context, tx *sql.Tx) error {
	if a.locksRow {
		if _, err := tx.ExecContext(ctx, `SELECT FROM contended FOR UPDATE`); err != nil {
			return err
		}
	}
	_, err := tx.ExecContext(ctx, insertEntry, a.cell.account, a.name)
	return err
}

func (a *attempt) locks() []assent.Lock {
	if a.locksRow && a.way.local {
		return nil
	}
	return []assent.Lock{assent.Exclusive(a.cell.accountKey())}
}

// submit reports a replay as an error, as the other ways do.
func submit(ctx context.Context, a *attempt) error {
	got, err := a.client.Submit(ctx, a.submission(a.entry()))
	if err == nil && got.ID != a.tap.id() {
		return &assent.ReplayedError{Transaction: got}
	}
	return err
}

func runSteps(ctx context.Context, a *attempt) error {
	return a.interact(ctx, func(ctx context.Context, tx *assent.Tx) error {
		_, err := tx.Do(ctx, assent.StepOperation{Operation: a.entry(), Now: !a.defers})
		return err
	})
}

func runOwn(ctx context.Context, a *attempt) error {
	return a.interact(ctx, func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, assent.OwnDatabase{Service: database, DB: a.cell.db}, a.insert, a.locks()...)
	})
}

func (a *attempt) interact(ctx context.Context, enter func(context.Context, *assent.Tx) error) error {
	options := []assent.Option{assent.WithTimeout(never), assent.WithIdleTimeout(never), assent.Decided()}
	if a.key != nil {
		options = append(options, assent.WithIdempotencyKey(*a.key))
	}
	return a.client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		if err := enter(ctx, tx); err != nil {
			return err
		}
		for _, op := range a.atPartner() {
			if _, err := tx.Do(ctx, assent.StepOperation{Operation: op, Now: op.Action == "charge"}); err != nil {
				return err
			}
		}
		return a.beforeCommit(ctx)
	}, options...)
}

func commit(ctx context.Context, a *attempt) error {
	tx, err := a.cell.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := a.insert(ctx, tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	local := assent.Local(database, tx, a.locks()...)
	local.IdleTimeout = never
	local.BeforeCommit = func(ctx context.Context, _ *assent.Transaction) error { return a.beforeCommit(ctx) }
	_, err = a.client.Commit(ctx, local, a.submission())
	return err
}

func reserveFirst(ctx context.Context, a *attempt) error {
	local := assent.Work(database, a.cell.db, func(ctx context.Context, tx *sql.Tx, _ *assent.Transaction) error {
		if err := a.insert(ctx, tx); err != nil {
			return err
		}
		return a.beforeCommit(ctx)
	}, a.locks()...)
	local.IdleTimeout = never
	_, err := a.client.ReserveFirst(ctx, a.submission(), local)
	return err
}
