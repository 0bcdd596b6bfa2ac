package postgres

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

const (
	insufficientPrivilege = "42501"
	noSchemaToCreateIn    = "3F000"
)

const schemaAdvice = "have an administrator run the output of `assent schema postgres --role ROLE` in this database"

// privilegeHint returns advice for an agent that cannot start because its role may not create or use its tables.
func privilegeHint(err error) string {
	creating, state := errors.Is(err, agentlink.ErrCreateTables), sqlState(err)
	switch {
	case state == noSchemaToCreateIn && creating:
		return "; the role needs USAGE on a schema on its search path: grant that, and " + schemaAdvice
	case state == insufficientPrivilege && (creating || strings.Contains(err.Error(), "assent_")):
		return "; " + schemaAdvice
	}
	return ""
}

// tableWarnings returns a warning if the agent's tables are missing, and its role may not create them.
func (d *database) tableWarnings(ctx context.Context) ([]string, error) {
	var usable bool
	err := d.pool.QueryRow(ctx, `SELECT bool_and(to_regclass(name) IS NOT NULL) OR has_schema_privilege(current_schema(), 'CREATE') IS TRUE
		FROM unnest(ARRAY['assent_outcome', 'assent_watermark', 'assent_cluster']) name`).Scan(&usable)
	if err != nil || usable {
		return nil, err
	}
	return []string{"the agent's tables are missing, and this role may not create them: " + schemaAdvice}, nil
}

// privilegeCheck returns a check of the role's privileges for a statement. The server tests privileges for EXPLAIN,
// which runs nothing, but not when it only parses a statement.
func (d *database) privilegeCheck(lockTimeout time.Duration) sqlagent.CheckFunc {
	milliseconds := strconv.AppendInt(nil, max(lockTimeout.Milliseconds(), 1), 10)
	return func(ctx context.Context, s *sqlagent.Statement) error {
		conn, err := d.pool.Acquire(ctx)
		if err != nil {
			return fmt.Errorf("%w: %w", sqlagent.ErrUnchecked, err)
		}
		defer conn.Release()
		var batch pgconn.Batch // one implicit transaction
		batch.ExecParams(`SELECT set_config('lock_timeout', $1, true)`, [][]byte{milliseconds}, nil, nil, nil)
		batch.ExecParams("EXPLAIN "+s.SQL, make([][]byte, len(s.Args)), nil, nil, nil)
		switch _, err := conn.Conn().PgConn().ExecBatch(ctx, &batch).ReadAll(); {
		case isInconclusive(err):
			return fmt.Errorf("%w: %w", sqlagent.ErrUnchecked, err)
		case sqlState(err) == insufficientPrivilege:
			return fmt.Errorf("%w; grant the agent's role the privileges that the derived statements need", err)
		}
		return nil // any other error may come from the null arguments
	}
}
