// Package routine detects what stored routines on MySQL and MariaDB hide from their caller. A routine's handler catches
// the errors that only Assent causes, and the work then succeeds without its write.
package routine

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
	"weak"
)

// MayCatch is a pattern for the text of a function or trigger that may catch an error. On MariaDB, DO f() does so too.
const MayCatch = `'(^|[^[:alnum:]_])(handler|do)[^[:alnum:]_]'`

// countRoutines counts every procedure, because any may have transaction statements. An account may be unable to read a text.
// The server lists only the routines on which the account has a privilege.
const countRoutines = `SELECT count(*) FROM information_schema.routines
	WHERE routine_schema NOT IN ('mysql', 'sys') AND LEFT(routine_name, 8) <> 'assent_v'
	AND (routine_type <> 'FUNCTION' OR COALESCE(LOWER(routine_definition) REGEXP ` + MayCatch + `, TRUE))`

// A result is valid for one of these times. A search is slow among many routines, and to overlook that one has been dropped is safe.
const (
	notFoundLifetime = time.Second
	foundLifetime    = time.Minute
)

// Search remembers whether an account can see a routine that may catch an error, in any schema.
type Search struct{ latest atomic.Pointer[result] }

type result struct {
	found   bool
	expires time.Time
}

// Found returns the latest result, or renews it with scan, which runs a query that returns one number.
func (s *Search) Found(scan func(query string, n *int) error) (bool, error) {
	if r := s.latest.Load(); r != nil && time.Now().Before(r.expires) {
		return r.found, nil
	}
	var n int
	if err := scan(countRoutines, &n); err != nil {
		return false, fmt.Errorf("look for stored procedures: %w", err)
	}
	lifetime := notFoundLifetime
	if n > 0 {
		lifetime = foundLifetime
	}
	s.latest.Store(&result{found: n > 0, expires: time.Now().Add(lifetime)})
	return n > 0, nil
}

// searches maps a weak.Pointer[sql.DB] to its *Search.
var searches sync.Map

// SearchOf returns the Search that all users of a pool share. It does not keep the pool alive.
func SearchOf(db *sql.DB) *Search {
	key := weak.Make(db)
	s, known := searches.LoadOrStore(key, new(Search))
	if !known {
		runtime.AddCleanup(db, searches.Delete, any(key))
	}
	return s.(*Search)
}

// Statements is a condition that selects some of a session's statement counters.
type Statements string

const (
	// Commits are the statements that commit. START TRANSACTION does so implicitly.
	Commits Statements = `Variable_name IN ('Com_begin', 'Com_commit')`
	// RejectedInXA are the statements that end a transaction, explicitly or implicitly. MySQL counts temporary tables as ordinary
	// ones, and rejects them too if it will detach the transaction. MariaDB counts them apart, and accepts them.
	RejectedInXA Statements = `Value <> '0' AND (` + Commits + ` OR Variable_name IN ('Com_rollback', 'Com_truncate', 'Com_lock_tables',
			'Com_rename_table', 'Com_analyze', 'Com_optimize', 'Com_check', 'Com_repair', 'Com_flush', 'Com_grant', 'Com_revoke')
		OR (Variable_name LIKE 'Com_alter%' OR Variable_name LIKE 'Com_create%' OR Variable_name LIKE 'Com_drop%')
			AND Variable_name NOT LIKE '%temporary%'
			AND (Variable_name NOT IN ('Com_create_table', 'Com_drop_table') /*!80029 OR @@session.xa_detach_on_prepare */ /*M! OR TRUE */))`
)

// ErrRejectedInXA means that the count of RejectedInXA has risen during the work. FLUSH STATUS in any session lowers it.
var ErrRejectedInXA = errors.New("the work has run a statement such as START TRANSACTION, COMMIT or CREATE TEMPORARY TABLE, " +
	"which an XA transaction rejects: remove that statement from the procedure, or call the procedure in an action or a local commit")

// Count adds up the counters. They include the statements that have failed, and those inside routines.
func (s Statements) Count(ctx context.Context, tx *sql.Tx) (total int64, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("count the session's transaction statements: %w", err)
		}
	}()
	rows, err := tx.QueryContext(ctx, `SHOW SESSION STATUS WHERE `+string(s))
	if err != nil {
		return 0, err
	}
	defer rows.Close()
	for rows.Next() {
		var n int64
		if err := rows.Scan(new(string), &n); err != nil {
			return 0, err
		}
		total += n
	}
	return total, rows.Err()
}
