package postgres

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// Behind a pooler, a server session belongs to the agent for one transaction only. The pooler configures it with SET, so
// RESET ALL would remove the settings on which the agent and the application both rely. A transaction therefore reads
// the settings before it runs a client's statements, and restores them itself:
//
//	before it ends    the watched settings, where a function has changed them
//	after RESET ALL   those, and all others that had been set in the session
//
// Only reservations need RESET ALL, between the calls of a group and in rehearsals.

// watchedSettings decide what a statement means, so one branch must not pass its values on to the next, or to the
// application. The timeouts are not listed, because the agent's own local values hide those of the session. The role
// comes last, because the restored role may lack the privilege to change the other settings.
var (
	watchedSettings = []string{
		"search_path", "TimeZone", "DateStyle", "IntervalStyle", "extra_float_digits", "bytea_output", "lc_monetary", "lc_numeric",
		"lc_time", "standard_conforming_strings", "array_nulls", "transform_null_equals", "default_text_search_config", "row_security",
		"default_transaction_isolation", "default_transaction_read_only",
	}
	roleSettings = []string{"session_authorization", "role"}
)

const (
	// readSettings returns two SQL literals: the watched settings, and all settings that must be set again after RESET
	// ALL. Its arguments are the watched names, and whether to read pg_settings, which is slow.
	readSettings = `WITH watched AS (
			SELECT name, coalesce(current_setting(name, true), '') AS setting, position
			FROM unnest('{%s}'::text[]) WITH ORDINALITY AS n (name, position)
		), every AS (
			SELECT * FROM watched UNION ALL SELECT name, setting, 0 FROM pg_catalog.pg_settings WHERE %t AND source = 'session'
			AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
		)
		SELECT (SELECT quote_literal(json_object_agg(name, setting ORDER BY position)) FROM watched),
			(SELECT quote_literal(json_object_agg(name, setting ORDER BY position)) FROM every)`
	// restoreSettings leaves a setting alone unless it differs, so that it still follows the server's configuration.
	restoreSettings = `SELECT count(pg_catalog.set_config(key, value, false)) FROM pg_catalog.json_each_text(%s)
		WHERE coalesce(pg_catalog.current_setting(key, true), '') <> value`
)

// stashedSettings is the setting in which the fast path keeps the watched settings, because it cannot wait to read them.
const stashedSettings = `'assent.settings'`

var restoreStashed = fmt.Sprintf(restoreSettings, `pg_catalog.current_setting(`+stashedSettings+`)::json`)

// sharedSession is what a connection knows about the server session that a pooler has lent it.
type sharedSession struct {
	names *customSettings

	tx             *sql.Tx // the transaction for which the two statements below were built
	restoreWatched string
	restoreAll     string // complete only if readSettings was called with all
}

// watchSharedSession prepares a new connection, if it goes through a pooler.
func watchSharedSession(ctx context.Context, pg *pgconn.PgConn, names *customSettings) {
	if stateOf(pg).throughPooler {
		stateOf(pg).shared = &sharedSession{names: names}
		names.refresh(ctx, pg)
	}
}

func (s *sharedSession) watched() string {
	return strings.Join(slices.Concat(watchedSettings, s.names.list(), roleSettings), ",")
}

// stashSettings returns the statement that restoreStashed needs. Its effect outlasts PREPARE TRANSACTION.
func (s *sharedSession) stashSettings() string {
	return `SELECT set_config(` + stashedSettings + `,
			json_object_agg(name, coalesce(current_setting(name, true), '') ORDER BY position)::text, false) IS NULL
		FROM unnest('{` + s.watched() + `}'::text[]) WITH ORDINALITY AS n (name, position)`
}

// readSettings runs the statements in prefix, and reads the settings. If all is set, the result is a statement that
// restores the settings after RESET ALL.
func (s *sharedSession) readSettings(ctx context.Context, pg *pgconn.PgConn, prefix string, all bool) (restore string, err error) {
	results, err := pg.Exec(ctx, prefix+fmt.Sprintf(readSettings, s.watched(), all)).ReadAll()
	if err != nil {
		return "", fmt.Errorf("read the session's settings: %w", err)
	}
	row := results[len(results)-1].Rows[0]
	s.remember(nil, string(row[0]), string(row[1]))
	return s.restoreAll, nil
}

// remember takes the results of the query readSettings.
func (s *sharedSession) remember(tx *sql.Tx, watched, all string) {
	s.tx, s.restoreWatched, s.restoreAll = tx, fmt.Sprintf(restoreSettings, watched), fmt.Sprintf(restoreSettings, all)
}

// noteSettingsSoon is like noteSettings, but reads only the watched settings, in the next round trip.
func noteSettingsSoon(tx *sql.Tx, state *sessionState) {
	if s := state.shared; s != nil && s.tx != tx {
		state.queue.add(agentlink.Command{
			Statement: agentlink.Statement{SQL: fmt.Sprintf(readSettings, s.watched(), false)},
			Then:      func(r agentlink.Response) { s.remember(tx, r.Row[0], r.Row[1]) },
		})
	}
}

// noteSettings reads the settings of a shared session, unless tx has done so already.
func noteSettings(ctx context.Context, tx *sql.Tx, pg *pgconn.PgConn, all bool) error {
	s := stateOf(pg).shared
	if s == nil || s.tx == tx {
		return nil
	}
	if _, err := s.readSettings(ctx, pg, "", all); err != nil {
		return err
	}
	s.tx = tx
	return nil
}

// restoreBeforeEnd returns the SQL that cleans up a shared session, to be appended to the last statement of tx. The
// transaction's deferred triggers must have run by then.
func restoreBeforeEnd(tx *sql.Tx, pg *pgconn.PgConn) string {
	if s := stateOf(pg).shared; s != nil && s.tx == tx {
		return "; " + s.restoreWatched + "; " + releaseLocks
	}
	return ""
}

// cleanSharedSession cleans up the session at the end of a branch's work, because a pooler passes the session to other
// clients as soon as the transaction ends. Only a branch that commits in one phase can have temporary objects, because
// the server does not prepare a transaction that has used any.
func cleanSharedSession(ctx context.Context, tx *sql.Tx, onePhase bool) error {
	return withConn(ctx, tx, func(ctx context.Context, conn *pgx.Conn) error {
		pg := conn.PgConn()
		if stateOf(pg).shared == nil {
			return nil
		}
		if err := flush(ctx, pg); err != nil {
			return err
		}
		statements := checkConstraints
		if onePhase {
			statements += "; " + discardTemporary
		}
		return pg.Exec(ctx, statements+restoreBeforeEnd(tx, pg)).Close()
	})
}
