package postgres

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/store"
)

// Planning the statements around a branch costs the server more than the work of most branches. The agent therefore sends
// them as agentlink.Commands, which keep their plans:
//
//	BEGIN   OpeningCommands   (the work)   concludeInPipeline
//
// If the opening of an open branch fails, ConfigureAndClaim takes its place.

var (
	_ backend.PipelinedClaimer = (*preparedDriver)(nil)
	_ backend.Opener           = (*preparedDriver)(nil)
)

func kept(query string, args ...any) agentlink.Command {
	return agentlink.Command{Statement: bind(query, args...), KeepPlan: true}
}

func once(query string) agentlink.Command {
	return agentlink.Command{Statement: agentlink.Statement{SQL: query}}
}

// opening has the statements of OpeningCommands.
type opening struct {
	insert string
	// These take the idle limit, and then the parameters of ScriptGuard.
	configure, configureWithSnapshot string
}

func newOpening(b *backend.Backend) opening {
	configure := func(level sql.IsolationLevel) string {
		guard, probe := ScriptGuard(1, level)
		if probe != "" {
			probe = "WITH " + probe + " "
		}
		return probe + limitIdleTo("$1::bigint") + ", 1 / (" + guard + ")::int FROM " + setTimeouts(b.Timeouts)
	}
	// The insert has no ON CONFLICT, so that it fails if the branch has a row. The guards run under its short lock timeout. They
	// may change synchronous_commit, so they precede noStandbyCondition.
	return opening{
		insert: numbered(insertFrom) + setLockTimeout(min(b.Timeouts.Lock, duplicateWait)) + rememberRole +
			` RETURNING ` + quickGuards(b) + `, pg_current_xact_id()::xid::text, ` + noStandbyCondition,
		configure: configure(sql.LevelReadCommitted), configureWithSnapshot: configure(sql.LevelRepeatableRead),
	}
}

// OpeningCommands implements backend.Opener.
func (d *preparedDriver) OpeningCommands(
	c *backend.Call, level sql.IsolationLevel, idle time.Duration, opened func(backend.Claim),
) []agentlink.Command {
	var claim backend.Claim
	insert := agentlink.Command{Statement: d.bindInsert(d.opening.insert, c), KeepPlan: true, Then: func(r agentlink.Response) {
		last := r.Row[len(r.Row)-2:]
		claim = backend.Claim{Inserted: true, LocalID: last[0], Durable: last[1] == "t"}
	}}
	text := d.opening.configure
	if level > sql.LevelReadCommitted {
		text = d.opening.configureWithSnapshot
	}
	configure := kept(text, idle.Milliseconds(), int64(c.Home.Shards), int64(c.Home.Shard), c.Transaction, d.B.Scope(c))
	configure.Then = func(agentlink.Response) { opened(claim) }
	return []agentlink.Command{insert, configure}
}

// ConfigureAndClaim implements backend.PipelinedClaimer.
func (d *preparedDriver) ConfigureAndClaim(ctx context.Context, tx *sql.Tx, c *backend.Call, idle time.Duration) (backend.Claim, error) {
	const configure, insert, readWatermark = 0, 1, 2
	responses, err := d.B.Pipeline(ctx, tx, []agentlink.Command{
		configure:     kept(limitIdleTo("$1::bigint")+", "+d.B.DB.Guards, idle.Milliseconds()),
		insert:        {Statement: d.bindInsert(d.B.Queries.Insert, c), KeepPlan: true},
		readWatermark: kept(d.B.Queries.ReadForgotten, int64(c.Home.Shards), int64(c.Home.Shard), d.B.Scope(c)),
	}...)
	switch {
	case err != nil && len(responses) == insert:
		_, err = d.B.InsertResult(err, false)
		return backend.Claim{}, err
	case err != nil:
		return backend.Claim{}, fmt.Errorf("begin the local transaction: %w", err)
	case responses[insert].Row == nil: // the branch already has a row
		return backend.Claim{}, nil
	}
	inserted, watermark := responses[insert].Row, responses[readWatermark].Row[0]
	return backend.Claim{
		Inserted: true, LocalID: inserted[0], Durable: inserted[1] == "t",
		Forgotten: d.B.Forget.Covers(c.Home, c.Transaction) || c.Transaction < watermark,
	}, nil
}

// concludeInPipeline is Conclude for a branch of the agent. It needs no query after PREPARE TRANSACTION, because the
// command tag shows whether the transaction was prepared.
func (d *preparedDriver) concludeInPipeline(ctx context.Context, tx *sql.Tx, c *backend.Call, end backend.Conclusion, handlers bool) error {
	commands := d.shieldCommands(tx, handlers, once(runDeferred), once(useSafePath), kept(resumeControl("$1", c, end), end.LocalID))
	if end.Open {
		commands = append(commands, kept(failIfMadeReadOnly))
	}
	if end.Changed {
		columns, err := end.Row.Columns(store.BytesOrNull)
		if err != nil {
			return err
		}
		commands = append(commands, kept(preferIndexes), kept(numbered(d.settle), append(columns, c.Transaction, c.Branch)...))
	}
	gid := gidOf(c)
	if end.Prepares {
		commands = append(commands, once(`PREPARE TRANSACTION '`+gid+`'`))
	}
	responses, err := d.B.Pipeline(ctx, tx, commands...)
	_, ofWork := errors.AsType[*agentlink.QueuedError](err)
	switch {
	case ofWork: // the last writes have shared the round trip
		return err
	case err != nil:
		return &prepareError{Err: err}
	case !end.Prepares:
		return nil
	case responses[len(responses)-1].Tag != "PREPARE TRANSACTION":
		return errors.New("the transaction was not prepared")
	}
	d.held.Add(c.BranchKey, gid, end.Row.Results)
	return nil
}
