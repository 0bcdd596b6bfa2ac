package participant

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/backend"
)

// prepareOpen continues in the branch's open local transaction and makes it durable. On failure it votes
// no: the operations cannot be executed afresh, because the client has already seen their results.
func (p *Participant) prepareOpen(ctx context.Context, c *Call, call *backend.Call, b *openBranch) (backend.Vote, error) {
	if err := p.open.admit(b, c); err != nil {
		return backend.Vote{}, err
	}
	done := false
	defer func() {
		if !done { // the service panicked
			p.open.end(b)
		}
	}()
	v, discard := noVote(ReasonExecutionLost+": "+errReplayDiverged.Error(), true), true
	err := p.resume(ctx, c, b)
	switch {
	case err == nil:
		v, discard, err = p.workOpen(ctx, c, b)
		if p.branches.Guarded() && b.ended.Err() == nil {
			err = p.branches.DB.Explain(ctx, b.tx.Guard, err)
		}
	case errors.Is(err, errReplayDiverged):
		err = nil
	default: // the branch stays suspended
		done = true
		return v, err
	}
	interrupted := b.ended.Err() != nil
	p.open.end(b)
	done = true
	if err == nil && !discard {
		return v, nil
	}
	if err != nil {
		v = noVote(lostReason, true)
		if no, isVote := p.branches.refusalOf(err); isVote {
			v = no
		} else if !interrupted {
			p.branches.Log.Warn("an open branch could not be prepared", "transaction", c.Transaction, "branch", c.Branch, "error", c.Redact(err))
		}
	}
	// If the commit succeeded despite the error, its row exists and Record returns that vote.
	return p.branches.Record(ctx, call.WithVerdict(v))
}

// workOpen runs the rest of an open branch's work, and commits or prepares it. The results have the same meaning as
// those of Participant.vote.
func (p *Participant) workOpen(ctx context.Context, c *Call, b *openBranch) (v backend.Vote, discard bool, err error) {
	if c.Executed != len(b.operations) || c.Mismatch() != "" ||
		b.digestWith(c.Operations) != c.Digest || c.Execution != "" && c.Execution != b.id {
		return noVote(lostReason, true), true, nil
	}
	work, cancel := b.workContext(ctx)
	defer cancel()
	whole := p.withExecuted(c, b.operations)
	call := whole.as(outcome.Prepare)
	call.Stamp = b.seen
	v, discard, err = p.vote(work, b.tx.SQL, whole, call)
	if err != nil || discard {
		return v, discard, err
	}
	commit, err := p.branches.Conclude(work, b.tx.SQL, call, p.branches.Conclusion(call, v, b.localID, true))
	if no, refused := errors.AsType[*refusalError](err); refused { // the agent has left its last writes to that round trip
		return no.vote(err), true, nil
	}
	if err == nil && commit {
		err = b.tx.Commit(work)
	}
	return v, false, err
}
