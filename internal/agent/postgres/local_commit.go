package postgres

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
)

var errNoDecisionPrivileges = errors.New("the role may not read and write assent_local.decision")

// allowLocalCommits prepares the database for transactions with decided_by. If the role does not allow that, the agent
// starts without its check, and the coordinator rejects them.
func (d *database) allowLocalCommits(ctx context.Context) error {
	switch err := d.installMark(ctx); {
	case err == nil:
		d.worker.SDK.AllowLocalCommits(d.watchCheck, d.queryMarks)
	case sqlState(err) == localcommit.MarksMissingState:
		d.log.Error("local commits are off", "error", localcommit.ErrMarksMissing)
	case errors.Is(err, errNoDecisionPrivileges), sqlState(err) != "" && !unreachable(err):
		d.log.Info(
			"local commits are off: if you need decided_by, have an administrator run the output of `assent schema postgres --role ROLE`, "+
				"and restart the agent", "error", err)
	default:
		return err
	}
	return nil
}

func (d *database) installMark(ctx context.Context) error {
	if _, err := d.db.ExecContext(ctx, localcommit.PostgreSQLSchema); err != nil {
		return err
	}
	var allowed bool
	err := d.db.QueryRowContext(ctx, `SELECT bool_and(has_table_privilege('assent_local.decision', p))
		FROM unnest(ARRAY['SELECT', 'INSERT', 'DELETE']) p`).Scan(&allowed)
	if err == nil && !allowed {
		return errNoDecisionPrivileges
	}
	return err
}

// RecentMarks implements agent.MarkLister.
func (d *database) RecentMarks(ctx context.Context, limit int) ([]string, error) {
	return sqlagent.RecentMarks(ctx, d.db, "assent_local.decision", limit)
}
