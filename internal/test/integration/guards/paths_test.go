//go:build integration

package guards

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// call sends one request. It returns the response if that is definite, and may be repeated.
type call = func(ctx context.Context) (string, error)

// path is one way to a definite response.
type path struct {
	name, want string
	// arrange runs while the database is safe, and returns the call under test.
	arrange func(f *fixture) call

	holdsLocks bool // arrange leaves a transaction prepared or open, which a dump cannot contain
	marks      bool // the call begins with an application's own transaction
	onlyReads  bool // it reports nothing that must be durable
	own        bool // it needs own branches
}

const (
	commit   = participant.PhaseCommit
	rollback = participant.PhaseRollback
)

var paths = []path{
	{name: "prepare", want: "yes", arrange: votes("write")},
	{name: "prepare with results", want: "yes", arrange: votes("read")},
	{name: "prepare again", want: "yes", holdsLocks: true, arrange: func(f *fixture) call { return vote(f.agent, f.prepared(f.agent, "write")) }},
	{name: "prepare after execute", want: "yes or no", holdsLocks: true, arrange: executed},
	{name: "refusal", want: "no", arrange: votes("refuse")},
	{name: "one phase", want: "yes", arrange: votes("write", inOnePhase)},
	{name: "commit", want: "committed", holdsLocks: true, arrange: ends("write", commit)},
	{name: "rollback", want: "rolled_back", holdsLocks: true, arrange: ends("write", rollback)},
	{name: "commit at another instance", want: "committed", holdsLocks: true, arrange: func(f *fixture) call {
		return finish(f.agent, f.prepared(f.otherAgent, "write"), commit)
	}},
	{name: "commit again", want: "committed", arrange: func(f *fixture) call { return f.repeated(ends("write", commit)(f)) }},
	{name: "rollback before the prepare", want: "rolled_back", arrange: func(f *fixture) call { return finish(f.agent, f.branch("write"), rollback) }},
	{name: "commit of an unknown branch", want: "unknown", onlyReads: true, arrange: func(f *fixture) call {
		return finish(f.agent, f.branch("write"), commit)
	}},
	{name: "status", want: "committed", arrange: func(f *fixture) call { return status(f.agent, f.prepared(f.agent, "write", inOnePhase)) }},
	{name: "status of an unknown branch", want: "unknown", onlyReads: true, arrange: func(f *fixture) call { return status(f.agent, f.branch("write")) }},
	{name: "listing", want: "listed", onlyReads: true, arrange: func(f *fixture) call { return listing(f.agent) }},
	{name: "evidence", want: "[unknown]", onlyReads: true, arrange: evidenceOfMark},

	{name: "reserve in a group", want: "yes", arrange: votes("hold")},
	{name: "refusal in a group", want: "no", arrange: votes("deny")},
	{name: "one phase in a group", want: "yes", arrange: votes("hold", inOnePhase)},
	{name: "confirm in a group", want: "committed", arrange: ends("hold", commit)},
	{name: "cancel in a group", want: "rolled_back", arrange: ends("hold", rollback)},
	{name: "reserve alone", want: "yes", arrange: votes("hold", alone)},
	{name: "refusal alone", want: "no", arrange: votes("deny", alone)},
	{name: "one phase alone", want: "yes", arrange: votes("hold", inOnePhase, alone)},
	{name: "confirm alone", want: "committed", arrange: ends("hold", commit, alone)},
	{name: "cancel alone", want: "rolled_back", arrange: ends("hold", rollback, alone)},

	{name: "own branch", want: "yes", own: true, holdsLocks: true, arrange: func(f *fixture) call { return ownVote(f, f.ownBranch()) }},
	{name: "own branch that is missing", want: "no", own: true, arrange: func(f *fixture) call { return ownVote(f, f.branch("write")) }},
	{name: "commit of an own branch", want: "committed", own: true, holdsLocks: true, arrange: func(f *fixture) call {
		c := f.ownBranch()
		f.repeated(ownVote(f, c))
		return finish(f.agent, c, commit)
	}},

	{name: "check of a mark", want: `"committed"`, arrange: func(f *fixture) call {
		c := f.branch("write")
		testkit.NoError(f.t, f.mark(f.t.Context(), c))
		return check(f, c)
	}},
	{name: "check without a mark", want: `"rolled_back"`, arrange: func(f *fixture) call { return check(f, f.branch("write")) }},
	{name: "check again", want: `"rolled_back"`, arrange: func(f *fixture) call { return f.repeated(check(f, f.branch("write"))) }},
	{name: "mark and check", want: `"committed"`, marks: true, arrange: markAndCheck},

	{name: "handler's prepare", want: "yes", arrange: func(f *fixture) call { return vote(f.service, f.branch("write")) }},
	{name: "handler's one phase", want: "yes", arrange: func(f *fixture) call { return vote(f.service, f.branch("write", inOnePhase)) }},
	{name: "handler's commit", want: "committed", arrange: func(f *fixture) call { return finish(f.service, f.prepared(f.service, "write"), commit) }},
	{name: "handler's rollback", want: "rolled_back", arrange: func(f *fixture) call {
		return finish(f.service, f.prepared(f.service, "write"), rollback)
	}},
	{name: "handler's listing", want: "listed", onlyReads: true, arrange: func(f *fixture) call { return listing(f.service) }},
	{name: "action", want: "done", arrange: func(f *fixture) call { return act(f, f.branch("write"), participant.PhaseDo) }},
	{name: "action again", want: "done", arrange: func(f *fixture) call { return f.repeated(act(f, f.branch("write"), participant.PhaseDo)) }},
	{name: "undo", want: "done", arrange: func(f *fixture) call {
		c := f.branch("write")
		f.repeated(act(f, c, participant.PhaseDo))
		return act(f, c, participant.PhaseUndo)
	}},
}

type option = func(*participant.Call)

func inOnePhase(c *participant.Call) { c.OnePhase = true }

// alone keeps a call out of groups, which need its shard.
func alone(c *participant.Call) { c.Shards = 0 }

func votes(operation string, options ...option) func(*fixture) call {
	return func(f *fixture) call { return vote(f.agent, f.branch(operation, options...)) }
}

func ends(operation string, phase participant.Phase, options ...option) func(*fixture) call {
	return func(f *fixture) call { return finish(f.agent, f.prepared(f.agent, operation, options...), phase) }
}

// in returns a call of another phase for the same branch.
func in(c *participant.Call, phase participant.Phase) *participant.Call {
	return &participant.Call{
		Phase: phase, Cluster: c.Cluster, Transaction: c.Transaction, Branch: c.Branch, Service: c.Service, Term: c.Term, Token: c.Token, Shards: c.Shards,
	}
}

func vote(r participant.Resource, c *participant.Call) call {
	return func(ctx context.Context) (string, error) {
		v, err := r.Prepare(ctx, c)
		return v.Vote, err
	}
}

func finish(r participant.Resource, c *participant.Call, phase participant.Phase) call {
	return func(ctx context.Context) (string, error) {
		o, err := r.Finish(ctx, in(c, phase))
		return string(o), err
	}
}

func status(r participant.Resource, c *participant.Call) call {
	return func(ctx context.Context) (string, error) {
		o, err := r.Status(ctx, in(c, participant.PhaseStatus))
		return string(o), err
	}
}

func listing(r participant.Resource) call {
	return func(ctx context.Context) (string, error) {
		_, err := r.InDoubt(ctx, "", 0, 1)
		return "listed", err
	}
}

func evidenceOfMark(f *fixture) call {
	branches := []evidence.Branch{{Transaction: f.branch("write").Transaction, Branch: evidence.LocalCommit}}
	return func(ctx context.Context) (string, error) {
		report, err := evidence.Of(f.agent)(ctx, "", evidence.Request{Branches: branches})
		return fmt.Sprint(report.Outcomes), err
	}
}

// executed leaves the local transaction open, so that it begins before the state changes. A failed prepare loses it.
func executed(f *fixture) call {
	c := f.branch("write")
	execute := in(c, participant.PhaseExecute)
	execute.Operations, execute.Count, execute.Digest = c.Operations, c.Count, c.Digest
	x, err := f.agent.(interface {
		Execute(context.Context, *participant.Call) (participant.Execution, error)
	}).Execute(f.t.Context(), execute)
	testkit.NoError(f.t, err)
	if !x.Executed {
		f.t.Fatalf("execute: %+v", x)
	}
	next := in(c, participant.PhasePrepare)
	next.Execution, next.Executed, next.Count, next.Digest = x.ID, c.Count, c.Count, c.Digest
	return vote(f.agent, next)
}

func ownVote(f *fixture, c *participant.Call) call {
	voter := f.agent.(interface {
		Vote(context.Context, *participant.Call) (participant.Vote, error)
	})
	return func(ctx context.Context) (string, error) {
		v, err := voter.Vote(ctx, in(c, participant.PhasePrepare))
		return v.Vote, err
	}
}

func check(f *fixture, c *participant.Call) call {
	c = in(c, participant.PhaseDo)
	c.Action, c.Operations = f.check, []json.RawMessage{localcommit.Request{}.Encode()}
	return func(ctx context.Context) (string, error) {
		result, err := participant.ActionsOf(f.agent).Do(ctx, c)
		return string(result), err
	}
}

func markAndCheck(f *fixture) call {
	c, marked := f.branch("write"), false
	return func(ctx context.Context) (string, error) {
		if !marked {
			// An earlier attempt may have committed without a response.
			if err := f.mark(ctx, c); err != nil && !strings.Contains(err.Error(), "has already run") {
				return "", err
			}
			marked = true
		}
		return check(f, c)(ctx)
	}
}

func act(f *fixture, c *participant.Call, phase participant.Phase) call {
	c = in(c, phase)
	c.Action, c.Operations = "act", []json.RawMessage{json.RawMessage(`{}`)}
	return func(ctx context.Context) (_ string, err error) {
		if phase == participant.PhaseUndo {
			return "done", participant.ActionsOf(f.service).Undo(ctx, c)
		}
		_, err = participant.ActionsOf(f.service).Do(ctx, c)
		return "done", err
	}
}
