package participant

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// PostgreSQLPrepared returns the dialect for PostgreSQL 13 or later, for a service that implements
// Preparer and lets the database hold its branches. The package ends the *sql.Tx with PREPARE
// TRANSACTION, and the branch with COMMIT PREPARED or ROLLBACK PREPARED. The notes at PostgreSQL on
// drivers, server settings and isolation apply here too. In addition, max_prepared_transactions must be
// above 0, and the driver must accept several statements in one Exec without arguments.
//
// The outcome row is the first write of the branch's own transaction. It says "committed", and becomes
// visible only once that is true. While the branch is prepared, its row is invisible and locked, with
// these consequences:
//
//   - The gid is assent:<cluster>:<transaction>:<branch>:<first 16 hex digits of the digest>. Every
//     call must name its cluster, or it fails with ErrCluster. The database is bound to the first
//     cluster that calls.
//   - A rollback inserts its tombstone, which waits for a prepare that is still running, so that no
//     prepare can succeed after the rollback.
//   - Terms and fencing tokens are checked only against visible rows. A prepared branch is protected
//     by its identity, its digest and the tombstone.
//   - Only the process that prepared a branch repeats its results, from a bounded cache. Other
//     processes repeat the vote without them.
//   - A prepared transaction that was ended manually is not silently confirmed. After ROLLBACK
//     PREPARED, a commit finds no row and gets "unknown". After COMMIT PREPARED, a rollback gets
//     "committed".
//
// The database also votes. The vote is no after a lock timeout or a constraint violation in the work (if
// the Preparer returns that error, wrapped or not), and whenever the server rejects PREPARE TRANSACTION
// (deferred constraints, temporary tables, NOTIFY, no free slot in max_prepared_transactions). A
// serialization failure or a deadlock is retried until the transaction times out, unless waiting might
// deadlock with another database. A no vote for that reason, for a lock timeout or for lack of a slot
// is retryable.
//
// Prefer sql.LevelReadCommitted in Config.Isolation where lock keys protect the data: at
// SERIALIZABLE, work on unrelated rows may have to wait until a prepared branch ends.
//
// A Preparer must not end the transaction, or use temporary tables, LISTEN, NOTIFY, cursors WITH HOLD or
// SET without LOCAL. A role or search path that it sets with SET LOCAL applies only to its own work,
// including deferred constraints and triggers. The package's statements run after those, as the role
// that began the transaction.
func PostgreSQLPrepared() Dialect {
	d := PostgreSQL()
	d.name, d.prepared = "PostgreSQL with prepared transactions", true
	d.queries = func(b timeouts) queries { return postgresQueries(min(b.lock, duplicateWait), b, rememberRole) }
	d.refusalReason = preparedRefusalReason
	d.check = checkPrepared
	d.checkTables = checkNothingReservedAtFirst
	return d
}

const (
	// duplicateWait is short because a prepared branch keeps its row locked. A call that is blocked on
	// the row should soon check whether that is the cause.
	duplicateWait      = 100 * time.Millisecond
	maxPrepareAttempts = 5  // attempts within one call after serialization failures; see conflict.go
	maxFinishAttempts  = 10 // attempts while another session is preparing or ending the branch
)

// native holds branches as PostgreSQL prepared transactions.
//
//	prepare: INSERT row "committed"; work; PREPARE TRANSACTION ──► in pg_prepared_xacts
//	                     │                                             │          │
//	             COMMIT (one-phase)                          COMMIT PREPARED   ROLLBACK PREPARED
//	                     ▼                                             ▼          ▼
//	            row committed ◄────────────────────────────────────────┘     row rolled_back, inserted
//
// A transaction leaves pg_prepared_xacts only after its row has become visible, so a reader that checks
// pg_prepared_xacts first and the row second cannot miss both.
type native struct {
	boundDatabase
	outcomes string // the schema-qualified name of the outcome table
	held     preparedCache
}

// prepare implements preparedBranches.
func (n *native) prepare(ctx context.Context, c *Call) (Vote, error) {
	return prepareOrRepeat(ctx, n.p, c, n.repeat)
}

func (n *native) holds(c *Call) bool { return n.held.has(c) }

func (n *native) isPrepared(ctx context.Context, c *Call) (bool, error) {
	gid, err := n.find(ctx, c)
	return gid != "", err
}

// repeat returns the vote of a branch that is already prepared.
func (n *native) repeat(ctx context.Context, c *Call) (v Vote, found bool, err error) {
	gid, err := n.find(ctx, c)
	mismatch := c.Mismatch()
	switch {
	case err != nil || gid == "":
		return Vote{}, false, err
	case mismatch != "":
		return Vote{Vote: "no", Reason: mismatch}, true, nil
	case gid != gidOf(c):
		return Vote{Vote: "no", Reason: otherOperations}, true, nil
	case c.OnePhase:
		return Vote{}, true, fmt.Errorf("%w: the branch was prepared with one_phase=false", ErrStale)
	}
	// A branch appears in pg_prepared_xacts before its PREPARE has reached the standbys.
	if err := n.p.awaitReplication(ctx); err != nil {
		return Vote{}, true, err
	}
	return Vote{Vote: "yes", Results: n.held.results(c)}, true, nil
}

// finish commits or rolls back the branch, or returns its outcome if it has ended.
func (n *native) finish(ctx context.Context, c *Call) (Outcome, error) {
	backoff := initialBackoff
	for attempt := 1; ; attempt++ {
		outcome, err := n.finishOnce(ctx, c)
		switch {
		case err == nil:
			return outcome, nil
		case sqlState(err) == objectInUse: // another session is preparing or ending it
			err = fmt.Errorf("%w: %w", errBranchBusy, err)
		case !errors.Is(err, errBranchBusy):
			return "", err
		}
		if attempt == maxFinishAttempts {
			return "", err
		}
		if ended := sleepBackoff(ctx, &backoff); ended != nil {
			return "", fmt.Errorf("%w; last: %w", ended, err)
		}
	}
}

func (n *native) finishOnce(ctx context.Context, c *Call) (Outcome, error) {
	var ended bool
	var err error
	if gid := n.held.take(c); gid != "" {
		if ended, err = n.end(ctx, c.Phase, gid); err != nil {
			return "", err
		}
	}
	if !ended {
		gid, err := n.find(ctx, c)
		if err != nil {
			return "", err
		}
		if gid != "" {
			if ended, err = n.end(ctx, c.Phase, gid); err != nil {
				return "", err
			}
		}
	}
	if ended && c.Phase == PhaseCommit {
		return OutcomeCommitted, n.p.awaitReplication(ctx)
	}
	// The row records how the branch ended. A rollback leaves a tombstone.
	var outcome Outcome
	err = n.p.transact(ctx, n.p.bookkeeping, func(tx *sql.Tx) (write bool, err error) {
		outcome, write, err = n.p.finishOther(ctx, tx, c)
		return write, err
	})
	if err == nil && outcome == OutcomeCommitted {
		err = n.p.awaitReplication(ctx)
	}
	return outcome, err
}

// end commits or rolls back a prepared transaction, and reports false if it does not exist.
func (n *native) end(ctx context.Context, phase Phase, gid string) (bool, error) {
	err := n.p.execute(ctx, endStatement(phase, gid))
	switch {
	case err == nil:
		return true, nil
	case sqlState(err) == undefinedObject:
		return false, nil
	}
	return false, fmt.Errorf("%s prepared transaction: %w", phase, err)
}

func endStatement(phase Phase, gid string) string {
	if phase == PhaseRollback {
		return "ROLLBACK PREPARED '" + gid + "'"
	}
	return "COMMIT PREPARED '" + gid + "'"
}

// find returns the gid of the branch's prepared transaction, or "" if there is none.
func (n *native) find(ctx context.Context, c *Call) (string, error) {
	if err := n.bind(ctx, c); err != nil {
		return "", err
	}
	list, err := n.list(ctx, branchPrefix(c))
	if err != nil || len(list) == 0 {
		return "", err
	}
	return list[0].gid, nil
}

// inDoubt lists prepared branches; see Resource.
func (n *native) inDoubt(ctx context.Context, transaction string, branch uint32, limit int) ([]InDoubt, error) {
	cluster, err := n.boundTo(ctx)
	if err != nil || cluster == "" {
		return nil, err
	}
	all, err := n.list(ctx, gidPrefix+cluster+":")
	if err != nil {
		return nil, err
	}
	var list []InDoubt
	for _, held := range all {
		held.Cluster = cluster
		list = append(list, held.InDoubt)
	}
	return pageAfter(list, transaction, branch, limit), nil
}

type heldBranch struct {
	InDoubt
	gid string
}

// list returns this database's prepared transactions whose gid is ours and begins
// with prefix. There are at most max_prepared_transactions.
func (n *native) list(ctx context.Context, prefix string) ([]heldBranch, error) {
	var list []heldBranch
	err := n.p.onPrimary(ctx, func(conn *sql.Conn) error {
		rows, err := conn.QueryContext(ctx, `SELECT gid, (extract(epoch FROM prepared) * 1000)::bigint,
			greatest((extract(epoch FROM clock_timestamp() - prepared) * 1000)::bigint, 0) FROM pg_prepared_xacts
			WHERE database = current_database() AND starts_with(gid, $1)`, prefix)
		if err != nil {
			return err
		}
		defer rows.Close()
		list = nil // discard rows read over a connection that broke
		for rows.Next() {
			var h heldBranch
			if err := rows.Scan(&h.gid, &h.SinceMs, &h.AgeMs); err != nil {
				return err
			}
			var ours bool
			if h.Transaction, h.Branch, ours = parseGID(h.gid); ours {
				list = append(list, h)
			}
		}
		return rows.Err()
	})
	if err != nil {
		return nil, fmt.Errorf("look for prepared transactions: %w", err)
	}
	return list, nil
}

const (
	gidPrefix      = "assent:"
	gidDigestBytes = 16 // hex digits of the digest in a gid
)

// branchPrefix returns the gid without the digest, which commit and rollback calls do not carry.
func branchPrefix(c *Call) string {
	return gidPrefix + c.Cluster + ":" + c.Transaction + ":" + strconv.FormatUint(uint64(c.Branch), 10) + ":"
}

func gidOf(c *Call) string { return branchPrefix(c) + c.Digest[:min(gidDigestBytes, len(c.Digest))] }

// parseGID parses a gid. It accepts only what gidOf can produce, because gids are embedded in statements.
func parseGID(gid string) (transaction string, branch uint32, ours bool) {
	parts := strings.Split(gid, ":")
	if len(parts) != 5 || parts[0]+":" != gidPrefix || !validCluster(parts[1]) || !validID(parts[2]) {
		return "", 0, false
	}
	number, err := strconv.ParseUint(parts[3], 10, 32)
	if err != nil || strconv.FormatUint(number, 10) != parts[3] || len(parts[4]) != gidDigestBytes || strings.Trim(parts[4], "0123456789abcdef") != "" {
		return "", 0, false
	}
	return parts[2], uint32(number), true
}

// preparedRefusalReason returns why a prepare's error is a no vote, or "" if it is not.
func preparedRefusalReason(err error) string {
	if reason := postgresRefusalReason(err); reason != "" {
		return reason
	}
	state := sqlState(err)
	var preparing *prepareError
	if errors.As(err, &preparing) {
		switch {
		case state == outOfSlots:
			return "the database holds as many prepared transactions as max_prepared_transactions allows"
		case state != "" && state != idleTimeout && !slices.ContainsFunc(connectionClasses, func(class string) bool { return strings.HasPrefix(state, class) }):
			return serverMessage(err)
		}
		return ""
	}
	if postgresRetryable(err) || state == lockNotAvailable || strings.HasPrefix(state, integrityClass) {
		return serverMessage(err)
	}
	return ""
}

// connectionClasses are the SQLSTATE classes after which a transaction may be prepared despite the error:
// lost connections, server shutdown and internal failures.
var connectionClasses = []string{"08", "57", "58", "F0", "XX"}

// checkNothingReservedAtFirst runs checkNothingReserved unless branches are prepared, which proves that it has passed
// before. A VACUUM FULL of the outcome table waits for those branches, and would block the check until they end.
func checkNothingReservedAtFirst(ctx context.Context, db *sql.DB) error {
	if n, err := countPrepared(ctx, db); err != nil || n > 0 {
		return err
	}
	return checkNothingReserved("PostgreSQL")(ctx, db)
}

func checkPrepared(ctx context.Context, db *sql.DB) error {
	if err := checkPostgres(ctx, db); err != nil {
		return err
	}
	var slots int
	if err := db.QueryRowContext(ctx, `SELECT current_setting('max_prepared_transactions')::int`).Scan(&slots); err != nil {
		return fmt.Errorf("query PostgreSQL for max_prepared_transactions: %w", err)
	}
	if slots == 0 {
		return errors.New("PostgreSQL has max_prepared_transactions = 0: set it to the number of branches that may be open at once, " +
			"for example ALTER SYSTEM SET max_prepared_transactions = 100, and restart the server")
	}
	res, err := db.ExecContext(ctx, `SELECT 1; SELECT 1 UNION ALL SELECT 2`)
	if err == nil {
		var rows int64
		if rows, err = res.RowsAffected(); err == nil && rows != 2 {
			err = fmt.Errorf("%d rows, want 2", rows)
		}
	}
	if err != nil {
		return fmt.Errorf("the driver does not support multiple statements in one Exec: use github.com/jackc/pgx/v5/stdlib or github.com/lib/pq: %w", err)
	}
	return nil
}
