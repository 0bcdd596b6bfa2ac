package redis

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/participant"
)

// expiryGrace is how long a key outlives its reservation if its expiry time has passed. It is the shortest time to
// live that cannot end within the command that sets it.
const expiryGrace = 2 * time.Millisecond

// Prepare implements participant.Resource.
func (d *database) Prepare(ctx context.Context, c *participant.Call) (participant.Vote, error) {
	if err := d.fence.Check(ctx, c); err != nil {
		return participant.Vote{}, err
	}
	call := d.scriptCall(c)
	call.Digest, call.OnePhase, call.DecidedBy, call.Forgotten = c.Digest, c.OnePhase, c.DecidedBy, d.fence.Forgotten(c)
	// Even a refusal goes through the script, which stores the refusal, or finds that the branch has voted before.
	b, err := decodeBranch(c.Operations, d.prefix)
	switch mismatch := c.Mismatch(); {
	case c.Executed > 0:
		call.Refusal, call.Mismatch = participant.ReasonExecutionLost+": this agent executes nothing before the prepare", true
	case mismatch != "":
		call.Refusal, call.Mismatch = mismatch, true
	case err != nil:
		call.Refusal = participant.No(err.Error()).Error() // truncated to the limit of a reason
	}
	commands, err := json.Marshal(b.commands)
	if err != nil {
		return participant.Vote{}, err
	}
	reply, err := d.run(ctx, prepareScript, call, commands).Slice()
	if err != nil {
		return participant.Vote{}, err
	}
	if len(reply) != 4 {
		return participant.Vote{}, fmt.Errorf("the prepare script returned %d values", len(reply))
	}
	vote, _ := reply[0].(string)
	class, _ := reply[1].(string)
	reason, _ := reply[2].(string)
	values, _ := reply[3].([]any)
	v := participant.Vote{Vote: vote, Reason: reason}
	switch vote {
	case "conflict":
		v.Vote, v.Retryable = "no", true
	case "no":
		v.Position = refusedOperation(reason, len(c.Operations))
	default:
		v.Results = b.results(values)
		v.ResultsOmitted = v.Results == nil && len(b.commands) > 0
	}
	d.metrics.voted(v.Vote, class)
	if v.ResultsOmitted && class != "" {
		d.log.Warn("results of a prepare are omitted: too large", "transaction", c.Transaction, "branch", c.Branch, "limit_bytes", maxResultBytes)
	}
	return v, nil
}

// Finish implements participant.Resource.
func (d *database) Finish(ctx context.Context, c *participant.Call) (participant.Outcome, error) {
	if err := d.fence.Check(ctx, c); err != nil {
		return "", err
	}
	call := d.scriptCall(c)
	call.Commit = c.Phase == participant.PhaseCommit
	reply, err := d.run(ctx, finishScript, call, expiryGrace.Milliseconds()).StringSlice()
	switch {
	case err != nil:
		return "", err
	case len(reply) != 2 && len(reply) != 3:
		return "", fmt.Errorf("the finish script returned %d values", len(reply))
	case reply[1] != "":
		d.metrics.failedCommits.Inc()
		d.log.Error("a commit is impossible: none of the branch's commands was applied; repair the data manually",
			"transaction", c.Transaction, "branch", c.Branch, "cause", reply[1])
	}
	if len(reply) == 3 {
		// The response releases the lock keys. A waiting transaction must not reserve the expiring key again, or a busy
		// key would never expire. Redis expires a key in the millisecond after its time.
		time.Sleep(expiryGrace + time.Millisecond)
	}
	return participant.Outcome(reply[0]), nil
}

// Status implements participant.Resource.
func (d *database) Status(ctx context.Context, c *participant.Call) (participant.Outcome, error) {
	if err := d.fence.CheckIdentity(c); err != nil {
		return "", err
	}
	reply, err := d.run(ctx, statusScript, d.scriptCall(c)).Slice()
	switch {
	case err != nil:
		return "", err
	case len(reply) != 2:
		return "", fmt.Errorf("the status script returned %d values", len(reply))
	}
	state, _ := reply[0].(string)
	return statusOf(state, reply[1] == "1")
}

// statusOf interprets a record's state, which is empty if there is no record.
func statusOf(state string, onePhase bool) (participant.Outcome, error) {
	if state != "" && !outcome.IsState(state) {
		return "", fmt.Errorf("the branch's record has the unknown state %.32q", state)
	}
	row := outcome.Row{State: state, Content: outcome.Content{OnePhase: onePhase}}
	step, err := outcome.Next(row, outcome.Call{Kind: outcome.Status})
	return participant.Outcome(step.Response.Value), err
}

// InDoubt implements participant.Resource.
func (d *database) InDoubt(ctx context.Context, transaction string, branch uint32, limit int) ([]participant.InDoubt, error) {
	reply, err := d.run(ctx, listScript, scriptCall{ID: branchID(transaction, branch)}, limit).StringSlice()
	if err != nil {
		return nil, fmt.Errorf("list in-doubt branches: %w", err)
	}
	if len(reply)%4 != 1 {
		return nil, fmt.Errorf("the list script returned %d values", len(reply))
	}
	now, _ := strconv.ParseInt(reply[0], 10, 64) // the script has formatted it
	var list []participant.InDoubt
	for rest := reply[1:]; len(rest) > 0; rest = rest[4:] {
		id, number, _ := strings.Cut(rest[0], "/")
		n, numberErr := strconv.ParseUint(number, 10, 32)
		since, sinceErr := strconv.ParseInt(rest[1], 10, 64)
		if numberErr != nil || sinceErr != nil {
			return nil, fmt.Errorf("list in-doubt branches: the record of %.64q is damaged", rest[0])
		}
		if parsed, err := txnid.Parse(id); since == 0 && err == nil { // the record has been evicted
			since = int64(parsed.UnixMs())
		}
		list = append(list, participant.InDoubt{
			Transaction: id, Branch: uint32(n), SinceMs: since, AgeMs: max(now-since, 0), Cluster: rest[2], DecidedBy: rest[3],
			HoldsLocks: true, // no other branch can use a reserved key
		})
	}
	return list, nil
}
