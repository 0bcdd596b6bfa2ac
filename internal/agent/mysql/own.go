package mysql

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/assent-tx/assent/participant"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

// installTimeout keeps a backup, which blocks CREATE PROCEDURE, from delaying the end of prepared branches.
const installTimeout = 30 * time.Second

var createProcedure = regexp.MustCompile(`(?s)(CREATE PROCEDURE IF NOT EXISTS (\w+).*?\nEND)//`)

// allowOwnBranches prepares the database for the branches that applications run themselves. If the server or the
// account does not allow them, the agent starts without them.
func (d *database) allowOwnBranches(ctx context.Context) error {
	within, cancel := context.WithTimeout(ctx, installTimeout)
	defer cancel()
	err := d.worker.SDK.AllowOwnBranches(within)
	if err == nil {
		err = d.installProcedures(within)
	}
	switch {
	case err == nil:
		d.ownBranches.Store(true)
	case errors.Is(err, errors.ErrUnsupported):
		d.log.Info("MariaDB does not support own branches: use declared operations or reservations (docs/guides/reservations.md)")
	case within.Err() == nil && unreachable(err):
		return err
	default:
		d.log.Warn("own branches are off: if you need them, grant CREATE ROUTINE, EXECUTE and XA_RECOVER_ADMIN, and restart the agent",
			"error", err)
	}
	return ctx.Err()
}

func (d *database) installProcedures(ctx context.Context) error {
	for _, match := range createProcedure.FindAllStringSubmatch(sdksql.MySQL, -1) {
		statement, name := match[1], match[2]
		if err := d.installProcedure(ctx, name, statement); err != nil {
			return err
		}
	}
	return nil
}

// installProcedure looks the procedure up first, because even IF NOT EXISTS needs the right to create it.
func (d *database) installProcedure(ctx context.Context, name, statement string) error {
	var exists bool
	err := d.db.QueryRowContext(ctx,
		`SELECT count(*) > 0 FROM information_schema.routines WHERE routine_schema = DATABASE() AND routine_name = ?`, name).Scan(&exists)
	if err == nil && !exists {
		_, err = d.db.ExecContext(ctx, statement)
	}
	if err != nil {
		return fmt.Errorf("create the procedure %s: %w", name, err)
	}
	return nil
}

// Vote handles the prepare of an own branch.
func (d *database) Vote(ctx context.Context, c *participant.Call) (participant.Vote, error) {
	v, err := d.worker.SDK.VoteOnOwnBranch(ctx, c)
	if err == nil {
		d.worker.metrics.Voted(v.Vote)
	}
	return v, err
}
