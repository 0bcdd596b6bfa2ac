package mysql

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"time"

	"github.com/assent-tx/assent/internal/agent"
)

var _ agent.RestartChecker = (*database)(nil)

// CheckRestart implements agent.RestartChecker. The statements are checked on the new connection too, because an open
// session keeps some privileges after they are revoked.
func (d *database) CheckRestart(ctx context.Context) error {
	fresh := &database{db: sql.OpenDB(d.connector.Connector), worker: &worker{engines: engineCheck{log: slog.New(slog.DiscardHandler)}}}
	defer fresh.db.Close()
	if err := fresh.db.PingContext(ctx); err != nil {
		if unreachable(err) || hasCode(err, codeOutOfMemory, codeOutOfResources, codeNoThread, codeConnectionKilled, codeSessionKilled) {
			return &agent.UnreachableError{Err: err}
		}
		return fmt.Errorf("connect to the database: %w%s", err, startupHint(err))
	}
	if err := d.worker.catalog.CheckRestart(ctx, fresh.statementCheck(time.Second)); err != nil {
		return err
	}
	if _, err := fresh.Cluster(ctx); hasCode(err, codeTableAccessDenied) {
		return fmt.Errorf("%w; %s", err, grantAdvice)
	}
	return nil
}
