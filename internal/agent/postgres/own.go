package postgres

import (
	"context"

	"github.com/assent-tx/assent/participant"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

// allowOwnBranches prepares the database for the branches that applications run themselves. The agent does not
// use the schema, so it starts without it if its role may not create one.
func (d *database) allowOwnBranches(ctx context.Context) error {
	if _, err := d.db.ExecContext(ctx, sdksql.PostgreSQL); err != nil {
		if sqlState(err) == "" || unreachable(err) {
			return err
		}
		d.log.Warn("cannot install the schema assent_v1, which only own branches need: have an administrator run the output of `assent schema postgres --role ROLE`", "error", err)
	}
	return d.worker.SDK.AllowOwnBranches(ctx)
}

// Vote handles the prepare of an own branch.
func (d *database) Vote(ctx context.Context, c *participant.Call) (participant.Vote, error) {
	v, err := d.worker.SDK.VoteOnOwnBranch(ctx, c)
	d.resetPoolOnStandby(err)
	if err == nil {
		d.metrics.Voted(v.Vote)
	}
	return v, err
}
