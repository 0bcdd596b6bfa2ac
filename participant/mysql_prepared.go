package participant

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// MySQLPrepared returns the dialect for MySQL 8.4 or later and MariaDB 10.11 or later, for a service that
// implements Preparer and lets the database hold its branches as XA transactions. The notes at MySQL
// apply here too. In addition, on MySQL the account needs XA_RECOVER_ADMIN. If the server
// stops syncing its logs at every commit, new branches get a 503 until that is corrected.
//
// As with PostgreSQLPrepared, the outcome row is the first write of the branch's own transaction and
// becomes visible when that commits. Every call must name its cluster, and the database is bound to the
// first cluster that calls. Terms and fencing tokens are checked only against visible rows.
//
// On MariaDB a prepared branch keeps its connection until it ends. At most MaxOpenConns-2 branches, or
// half of the server's max_connections, are in progress or prepared at once; further calls get a 503.
// The last of those slots is reserved for transactions that are already prepared elsewhere. If prepared and
// open branches hold them all and waiting might deadlock with another database, the vote is a retryable no.
// Another process can end the branch only by killing that connection, which takes a moment and requires
// the same account. Prefer one process per service there.
//
// MariaDB can acknowledge an XA COMMIT from another connection without committing. The branch then keeps
// its locks, and is missing from XA RECOVER until the server restarts. The package avoids the race that
// causes this, and reports such a commit only after it has seen the outcome row. If the server loses one
// anyway, the call fails and is retried, and the package logs an error that asks for a restart.
//
// The database also votes. The vote is no after a constraint violation, a statement that is not allowed
// in an XA transaction (DDL, COMMIT, LOCK TABLES, and on MySQL any use of a temporary table), a lock
// timeout or repeated deadlocks, if the Preparer returns that error, wrapped or not. The last two are
// retryable. A failed statement undoes only itself: if the Preparer ignores its error, the rest of the
// work is prepared. A Preparer must not run XA statements.
//
// The server may release the locks of rows that a prepared branch has only read, even with FOR UPDATE:
// MariaDB at XA PREPARE, and both servers in a restart. Protect such rows with lock keys.
//
// Prefer sql.LevelReadCommitted in Config.Isolation where lock keys protect the data. At higher levels
// a prepared branch also locks the gaps between rows, and blocks unrelated inserts until it ends.
func MySQLPrepared() Dialect {
	d := MySQL()
	d.name, d.prepared = "MySQL with XA transactions", true
	d.mayEndTxEarly = false // after a deadlock the transaction rejects every statement but XA ROLLBACK
	d.refusalReason = xaRefusalReason
	d.checkTables = checkNothingReserved("MySQL")
	return d
}

// xaRefusalReason returns why a prepare's error is a no vote, or "" if it is not.
func xaRefusalReason(err error) string {
	e := asMySQLError(err)
	if mysqlRetryable(err) || mysqlLockTimeout(err) || strings.HasPrefix(e.state, integrityClass) ||
		isMySQLError(err, mysqlCheckViolated, mysqlXAWrongState, mysqlXATemporaryTable, mysqlMixedEngines) {
		return e.text
	}
	return ""
}

// XAStats describes a participant with the dialect MySQLPrepared.
type XAStats struct {
	HeldConnections int    // connections that prepared branches are attached to
	LostDecisions   uint64 // calls that found a branch locked but unlisted; the server needs a restart
	ServerChanges   uint64 // times that the data was found on another server than before
}

// XAStats returns the participant's current figures. They are zero with other dialects.
func (p *Participant) XAStats() XAStats {
	if p.xa == nil {
		return XAStats{}
	}
	return XAStats{HeldConnections: p.xa.attached.count(), LostDecisions: p.xa.lost.Load(), ServerChanges: p.mysql.changes.Load()}
}

// xaBranches holds branches as XA transactions.
//
//	XA START; INSERT row "committed"; work; XA END; XA PREPARE ──► in XA RECOVER
//	                     │                                          │         │
//	            XA COMMIT ONE PHASE                            XA COMMIT   XA ROLLBACK
//	                     ▼                                          ▼         ▼
//	            row committed ◄─────────────────────────────────────┘    row rolled_back, inserted
//
// The responses of XA statements prove little: "unknown XID" is also the response for a transaction that
// is active, committed or attached to another session. The outcome row decides.
type xaBranches struct {
	boundDatabase
	qualifier string   // the prefix of every bqual; identifies the database on its server
	active    sync.Map // *sql.Tx to *mysqlTx
	slots     xaSlots
	attached  attachedBranches
	lost      atomic.Uint64
}

// xaFormat is the formatID of this package's XIDs: "ASNT". MariaDB requires it to be below 2^31.
const xaFormat = 0x41534e54

func newXABranches(p *Participant) *xaBranches {
	// XA RECOVER lists the whole server. The identity is not enough, because a copy of the database has it too.
	database := p.mysql.variables["database"]
	if p.mysql.variables["lower_case_table_names"] != "0" {
		database = strings.ToLower(database)
	}
	sum := sha256.Sum256([]byte(p.identity + "/" + database))
	slots, _ := strconv.Atoi(p.mysql.variables["max_connections"])
	slots = max(slots/2, 1)
	if conns := p.cfg.DB.Stats().MaxOpenConnections; conns > 0 {
		slots = min(slots, conns-2) // leaves the reserved connection, and one to end branches
	}
	return &xaBranches{
		boundDatabase: boundDatabase{p: p}, qualifier: hex.EncodeToString(sum[:16]) + ":",
		slots: xaSlots{limit: slots, reserveLast: p.mysql.mariaDB},
	}
}

// xid returns the branch's XID as written in statements. The gtrid is the cluster followed by the
// transaction without its hyphens, which is exactly the limit of 64 bytes.
func (x *xaBranches) xid(c *Call) string {
	return fmt.Sprintf("X'%x',X'%x',%d", c.Cluster+strings.ReplaceAll(c.Transaction, "-", ""), x.qualifier+strconv.FormatUint(uint64(c.Branch), 10), xaFormat)
}

// parseXID parses a row of XA RECOVER, and reports whether it is a branch of this database.
func (x *xaBranches) parseXID(format int64, gtridLength int, data string) (b InDoubt, ours bool) {
	const length = 64
	if format != xaFormat || gtridLength != length || len(data) < length {
		return b, false
	}
	id := data[32:length]
	number, ours := strings.CutPrefix(data[length:], x.qualifier)
	branch, err := strconv.ParseUint(number, 10, 32)
	b = InDoubt{Cluster: data[:32], Transaction: id[:8] + "-" + id[8:12] + "-" + id[12:16] + "-" + id[16:20] + "-" + id[20:], Branch: uint32(branch)}
	return b, ours && err == nil && validCluster(b.Cluster) && validID(b.Transaction)
}

// begin begins the branch's XA transaction.
func (x *xaBranches) begin(ctx context.Context, level sql.IsolationLevel, idle time.Duration, c *Call) (*mysqlTx, error) {
	if err := x.takeSlot(ctx, c); err != nil {
		return nil, err
	}
	var t *mysqlTx
	open := c.Phase == PhaseExecute
	onEnd := func(attached bool) {
		if open {
			x.slots.endOpen()
		}
		if attached {
			x.attached.add(keyOf(c), t, x.slots.free)
		} else {
			x.slots.free()
		}
	}
	t, err := x.p.mysql.begin(ctx, level, idle, x.xid(c))
	if err != nil {
		onEnd(false)
		return nil, err
	}
	x.active.Store(t.tx, t)
	t.onEnd = func(attached bool) {
		x.active.Delete(t.tx)
		onEnd(attached)
	}
	return t, nil
}

// conclude implements preparedBranches.
func (x *xaBranches) conclude(ctx context.Context, tx *sql.Tx, c *Call, _ string, r *row, isNew bool) (commit bool, err error) {
	if isNew {
		if err := x.p.settleRow(ctx, tx, keyOf(c), r); err != nil {
			return false, err
		}
	}
	if c.OnePhase || r.state == stateReadOnly || c.reservation != nil {
		return true, nil
	}
	t, _ := x.active.Load(tx)
	return false, t.(*mysqlTx).prepare(ctx)
}

// prepare implements preparedBranches.
func (x *xaBranches) prepare(ctx context.Context, c *Call) (Vote, error) {
	return prepareOrRepeat(ctx, x.p, c, x.repeat)
}

func (x *xaBranches) holds(c *Call) bool { return x.attached.has(keyOf(c)) }

// repeat returns the vote of a branch that is already prepared. A one-phase branch is prepared only if its
// commit was interrupted, and repeat then completes that.
func (x *xaBranches) repeat(ctx context.Context, c *Call) (v Vote, found bool, err error) {
	if listed, err := x.isListed(ctx, c); err != nil || !listed {
		return Vote{}, false, err
	}
	var r *row
	err = x.readUncommitted(ctx, func(tx *sql.Tx) (err error) {
		r, err = x.p.readRow(ctx, tx, x.p.queries.read, c)
		return err
	})
	switch mismatch := c.Mismatch(); {
	case err == nil && r != nil && r.onePhase && c.OnePhase:
		commit := *c
		commit.Phase = PhaseCommit
		if _, err := x.endDetached(ctx, &commit, "XA COMMIT "+x.xid(c)); err != nil {
			return Vote{}, false, err
		}
		v, err = x.p.prepare(ctx, c) // votes according to the row, and only once that is committed
		return v, true, err
	case err != nil || r == nil || r.state != stateCommitted: // rolled back since it was listed
		return Vote{}, false, err
	case mismatch != "":
		return Vote{Vote: "no", Reason: mismatch}, true, nil
	case c.Digest != r.digest || c.Executed+c.Count != r.opCount:
		return Vote{Vote: "no", Reason: otherOperations}, true, nil
	case c.OnePhase:
		return Vote{}, true, fmt.Errorf("%w: the branch was prepared with one_phase=false", ErrStale)
	}
	return r.vote(), true, nil
}

// readUncommitted runs f in a transaction that sees the rows of active and prepared branches.
func (x *xaBranches) readUncommitted(ctx context.Context, f func(*sql.Tx) error) error {
	policy := txPolicy{options: &sql.TxOptions{Isolation: sql.LevelReadUncommitted}, maxAttempts: 1}
	return x.p.transact(ctx, policy, func(tx *sql.Tx) (bool, error) { return true, f(tx) })
}

// list returns this database's prepared branches, without their ages.
func (x *xaBranches) list(ctx context.Context) (list []InDoubt, err error) {
	err = x.p.onPrimary(ctx, func(conn *sql.Conn) error {
		rows, err := conn.QueryContext(ctx, `XA RECOVER`)
		if err != nil {
			return err
		}
		defer rows.Close()
		list = nil // discard rows read over a connection that broke
		for rows.Next() {
			var format int64
			var gtridLength, bqualLength int
			var data string
			if err := rows.Scan(&format, &gtridLength, &bqualLength, &data); err != nil {
				return err
			}
			if b, ours := x.parseXID(format, gtridLength, data); ours {
				list = append(list, b)
			}
		}
		return rows.Err()
	})
	switch {
	case isMySQLError(err, mysqlXAFatal) && x.p.cfg.Reservations.only():
		return nil, nil // this account cannot have prepared any
	case isMySQLError(err, mysqlXAFatal):
		return nil, known(fmt.Errorf("the account may not list prepared transactions: run GRANT XA_RECOVER_ADMIN ON *.* TO the account: %w", err))
	case err != nil:
		return nil, fmt.Errorf("look for prepared transactions: %w", err)
	}
	return list, nil
}

func (x *xaBranches) isListed(ctx context.Context, c *Call) (bool, error) {
	list, err := x.list(ctx)
	return slices.Contains(list, InDoubt{Cluster: c.Cluster, Transaction: c.Transaction, Branch: c.Branch}), err
}

// isPrepared implements preparedBranches. XA RECOVER omits a branch whose decision the server has lost.
// For such a branch it returns an error, because the caller would otherwise report it as unknown.
func (x *xaBranches) isPrepared(ctx context.Context, c *Call) (bool, error) {
	if err := x.bind(ctx, c); err != nil {
		return false, err
	}
	if listed, err := x.isListed(ctx, c); err != nil || listed {
		return listed, err
	}
	if owner, err := x.owner(ctx, c); err != nil || !owner.orphaned() {
		return false, err
	}
	// The row is visible unless it stays locked.
	err := x.p.transact(ctx, x.p.bookkeeping, func(tx *sql.Tx) (bool, error) {
		_, err := x.p.readRow(ctx, tx, x.p.queries.lock, c)
		return true, err
	})
	return false, err
}

// inDoubt implements preparedBranches.
func (x *xaBranches) inDoubt(ctx context.Context, transaction string, branch uint32, limit int) ([]InDoubt, error) {
	cluster, err := x.boundTo(ctx)
	if err != nil {
		return nil, err
	}
	list, err := x.list(ctx)
	if err != nil {
		return nil, err
	}
	if err := x.p.checkSameServer(ctx); err != nil { // here, because the sweep calls this regularly
		return nil, err
	}
	list = pageAfter(slices.DeleteFunc(list, func(b InDoubt) bool { return b.Cluster != cluster }), transaction, branch, limit)
	if len(list) == 0 {
		return nil, nil
	}
	err = x.readUncommitted(ctx, func(tx *sql.Tx) error {
		for i := range list {
			b := &list[i]
			switch err := tx.QueryRowContext(ctx, `SELECT updated_ms FROM assent_outcome WHERE txn = ? AND branch = ?`, b.Transaction, b.Branch).Scan(&b.SinceMs); {
			case err == nil:
				b.AgeMs = ageMs(b.SinceMs)
			case !errors.Is(err, sql.ErrNoRows): // no row: rolled back since it was listed
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list in-doubt branches: %w", err)
	}
	return list, nil
}

// startMySQL finishes New on MySQL and MariaDB.
func (p *Participant) startMySQL(ctx context.Context) error {
	x := newXABranches(p)
	prepared, err := x.list(ctx)
	switch {
	case p.cfg.Dialect.prepared && err == nil:
		p.xa, p.prepared, p.bind = x, x, x.bind
	case p.cfg.Dialect.prepared, err != nil && !isMySQLError(err, mysqlXAFatal): // a Handler's account need not list
		return err
	case len(prepared) > 0:
		return fmt.Errorf("%d branches are prepared in this database by MySQLPrepared: run the service with it until they have ended", len(prepared))
	}
	if err := p.checkSameServer(ctx); err != nil {
		return err
	}
	return p.mysql.reserve(ctx)
}
