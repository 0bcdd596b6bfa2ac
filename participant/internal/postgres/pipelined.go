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

// Planning the statements around an open branch costs the server more than the work of most branches. The agent
// therefore sends them through its agentlink.Pipeline, which keeps their plans:
//
//	BEGIN   ConfigureAndClaim   (the work)   concludeOpen

var _ backend.PipelinedClaimer = (*preparedDriver)(nil)

func kept(query string, args ...any) agentlink.Command {
	return agentlink.Command{Statement: bind(query, args...), KeepPlan: true}
}

func once(query string) agentlink.Command {
	return agentlink.Command{Statement: agentlink.Statement{SQL: query}}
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

// concludeOpen is Conclude for an open branch of the agent. It needs no query after PREPARE TRANSACTION, because the
// command tag shows whether the transaction was prepared.
func (d *preparedDriver) concludeOpen(ctx context.Context, tx *sql.Tx, c *backend.Call, end backend.Conclusion, handlers bool) error {
	columns, err := end.Row.Columns(store.BytesOrNull)
	if err != nil {
		return err
	}
	commands := append(d.shieldCommands(tx, handlers, once(runDeferred), once(useSafePath), kept(resumeControl("$1", c, end), end.LocalID)),
		kept(failIfMadeReadOnly),
		kept(preferIndexes),
		kept(numbered(d.settle), append(columns, c.Transaction, c.Branch)...))
	gid := gidOf(c)
	if end.Prepares {
		commands = append(commands, once(`PREPARE TRANSACTION '`+gid+`'`))
	}
	switch responses, err := d.B.Pipeline(ctx, tx, commands...); {
	case err != nil:
		return &prepareError{Err: err}
	case !end.Prepares:
		return nil
	case responses[len(commands)-1].Tag != "PREPARE TRANSACTION":
		return errors.New("the transaction was not prepared")
	}
	d.held.Add(c.BranchKey, gid, end.Row.Results)
	return nil
}
