package driver

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	outcomeCommitted  = "committed"
	outcomeRolledBack = "rolled_back"
	outcomeDone       = "done"
	outcomeUndone     = "undone"
)

// outcomeName returns the API's name for the outcome of a branch that did or did not take effect.
func outcomeName(b *txn.Branch, effect bool) string {
	switch {
	case b.Action != nil && effect:
		return outcomeDone
	case b.Action != nil:
		return outcomeUndone
	case effect:
		return outcomeCommitted
	}
	return outcomeRolledBack
}

// fitsBranch checks that the outcome of a settlement suits the kind of branch: done or undone for an action, and
// committed or rolled_back for a prepared branch. A mismatch suggests that the operator has inspected the wrong branch.
// Rejecting a nonexistent branch is left to the shard.
func (d *Driver) fitsBranch(ctx context.Context, id txnid.ID, number uint64, s *wire.Settlement) (refused error) {
	err := d.home(id).run(ctx, func(sh *shard.Shard) {
		t := sh.State().Get(id)
		// Any outcome's name is accepted for the branch that stands for the client's own database commit (LocalCheck).
		if t == nil || number > uint64(len(t.Branches)) || int(number-1) == t.LocalCheck() {
			return
		}
		if b := &t.Branches[number-1]; (b.Action != nil) != s.OfAction() {
			refused = reason.New(reason.InvalidField, "use "+outcomeName(b, true)+" or "+outcomeName(b, false),
				"outcome %q does not apply to branch %d at service %q: "+
					"actions are done or undone, prepared branches committed or rolled back", s.Outcome, number, b.Service).About("outcome")
		}
	})
	if err != nil {
		return err
	}
	return refused
}

// parseBranch returns the 1-based number in a branch's id.
func parseBranch(branch string) (uint64, error) {
	number, err := strconv.ParseUint(branch, 10, 32)
	if err != nil || number == 0 {
		return 0, reason.New(reason.InvalidField, `branches are "1", "2" and so on`, "%.40q is not a valid branch id", branch)
	}
	return number, nil
}

// Settle ends one branch with the outcome that an operator found in the participant's data.
func (d *Driver) Settle(ctx context.Context, id, branch string, s wire.Settlement) (wire.Transaction, error) {
	tid, err := parseID(id)
	if err != nil {
		return wire.Transaction{}, err
	}
	number, err := parseBranch(branch)
	if err != nil {
		return wire.Transaction{}, err
	}
	if s.Outcome != outcomeCommitted && s.Outcome != outcomeRolledBack && !s.OfAction() {
		return wire.Transaction{}, reason.New(reason.InvalidField, "committed, rolled_back, done or undone", "unknown outcome %.40q", s.Outcome)
	}
	if len(s.Reason) == 0 || len(s.Reason) > txn.MaxMessageBytes {
		return wire.Transaction{}, reason.New(reason.InvalidField, "describe what you found",
			"reason: %d bytes; 1 to %d are allowed", len(s.Reason), txn.MaxMessageBytes)
	}
	if err := d.fitsBranch(ctx, tid, number, &s); err != nil {
		return wire.Transaction{}, err
	}
	token := shard.Token(d.tokens.Add(1))
	rep := d.home(tid).do(ctx, token, &shard.Settle{
		Token: token, ID: tid, Branch: uint32(number - 1), Committed: s.Outcome == outcomeCommitted || s.Outcome == outcomeDone,
		Reason: s.Reason, DryRun: s.DryRun, Force: s.Force,
	}, &shard.Cancel{ID: tid})
	t := withData(rep.View, true)
	if rep.View != nil {
		t.Releases, t.ReleasesOf = rep.View.Releases, rep.View.ReleasesOf
	}
	return t, asError(rep.Err)
}

// HeldAt lists keys that a transaction holds at a shard.
func (d *Driver) HeldAt(ctx context.Context, at uint32, id string) (keys []string, err error) {
	tid, err := parseID(id)
	if err != nil {
		return nil, err
	}
	err = d.lead(ctx, at, func(sh *shard.Shard) { keys = sh.State().HeldKeys(tid, "", shard.MaxReleases) })
	return keys, err
}

// Held lists keys that a transaction holds, across all shards.
func (l Lists) Held(ctx context.Context, id string) (keys []string, err error) {
	for at := range l.Parts.Shards() {
		some, err := l.Parts.HeldAt(ctx, at, id)
		if err != nil {
			return nil, err
		}
		keys = append(keys, some...)
	}
	return keys, nil
}

// AddReleases adds to t.Releases the lock keys that are released when an operator ends a branch of t by hand. It
// selects them from held, the transaction's keys at all shards.
func AddReleases(t *wire.Transaction, held []string) {
	if t.Replayed {
		return
	}
	for _, key := range held {
		if service, _, _ := strings.Cut(key, "/"); t.ReleasesOf == "" || t.ReleasesOf == service {
			t.Releases = append(t.Releases, key)
		}
	}
	slices.Sort(t.Releases)
	t.Releases = slices.Compact(t.Releases)
	t.Releases = t.Releases[:min(len(t.Releases), shard.MaxReleases)]
}

// addSettlement adds to out the outcome with which an operator settled a branch. It also reports a hazard if the
// participant has contradicted the operator.
func addSettlement(out *wire.Branch, t *txn.Txn, b *txn.Branch) {
	out.Settlement = &wire.Settlement{Outcome: outcomeName(b, b.Settled.Committed), Reason: b.Settled.Reason, At: unixMs(b.Settled.AtMs)}
	if b.Settled.Contradicted && !b.Status.Hazard() {
		out.Hazard = outcomeName(b, t.Abort == nil)
	}
}
