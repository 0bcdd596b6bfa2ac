package participant

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// This file implements an outbox with a check. A service changes its own database, and work must happen elsewhere if
// and only if that change commits. The service opens a transaction with that work and a check, marks and commits its
// local transaction, and then requests the commit. If the service goes silent in between, the coordinator calls the
// check. Mark and the check insert the same row, so only one of them can succeed:
//
//	client   open ─► BEGIN ─► Mark: "yes" ─► … ─► COMMIT ─► request the commit
//	check                         └── row? ── yes: success; none: write "no" and refuse

// markBranch is the branch number of the row that Mark and the check share. Real branches start at 1.
const markBranch = 0

// ErrEnded means that a transaction has ended, or will end, without its client. A local transaction
// that depends on it must not be committed.
var ErrEnded = errors.New("the transaction has ended")

// Marked returns the action that reports whether a local transaction that called Mark has committed.
// Add it to Config.Actions under any name, and use it as the check of the transactions that you mark.
func Marked() Action { return Action{marked: true} }

// Mark makes tx decide the outcome of an Assent transaction that has a check: once tx commits, the Assent transaction
// commits too, even if its client never requests the commit. Config.Actions must contain Marked. If Mark returns an
// error, roll tx back. The error wraps ErrEnded if the coordinator has given up on the client.
//
// The row that Mark writes is deleted once the coordinator has forgotten the transaction. To report what it has
// forgotten, the coordinator occasionally calls the check after a commit.
//
// tx may be any transaction on the participant's database. On SQLite, call Mark first, because a
// transaction that has already read may be unable to write. On MySQL, a deadlock in a later
// statement rolls the mark back.
func (p *Participant) Mark(ctx context.Context, tx *sql.Tx, transaction string) error {
	if !protocol.ValidID(transaction) {
		return fmt.Errorf("participant: %q is not a UUIDv7 in canonical form", protocol.Clip(transaction, 64))
	}
	if !p.cfg.hasMarkCheck() {
		return errors.New("participant: the coordinator has no way to check the mark: add Marked() to Config.Actions")
	}
	c := Call{Transaction: transaction, Branch: markBranch}
	step, err := p.actions.EnterAsGuest(ctx, tx, c.as(outcome.Mark))
	if err == nil && step.Response.Value != outcome.Yes || errors.Is(err, ErrStale) {
		err = ErrEnded
	}
	if err != nil {
		return fmt.Errorf("mark the local transaction of %s: %w", transaction, err)
	}
	return nil
}

func (cfg *Config) hasMarkCheck() bool {
	for _, a := range cfg.Actions { // in any order: one is enough
		if a.marked {
			return true
		}
	}
	return false
}

// checkMark handles a call of the check.
func (p *Participant) checkMark(ctx context.Context, c *Call) (backend.Vote, error) {
	a, call := p.actions, c.as(outcome.Check)
	call.Branch = markBranch
	step, err := a.Apply(ctx, call)
	if err == nil {
		err = a.AwaitDurable(ctx, call, step.Row.State)
	}
	return step.Vote(), err
}
