package participant

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"time"
)

// mysqlTx is a local transaction on MySQL or MariaDB, together with its connection.
//
// Neither server has settings that end with a transaction, so begin changes the session and end restores
// it. A connection whose state is in any doubt is closed instead, because the pool resets nothing.
//
// The session holds a user-level lock with a random name, which is also written to the outcome row. It
// tells any process whether the session is still there, and which one it is.
//
// Statements that end the transaction are sent with ExecContext, because the driver's Commit and Rollback
// have no timeout. Rollback is then called only to release the *sql.Tx.
type mysqlTx struct {
	tx      *sql.Tx
	conn    *sql.Conn
	done    func() // from acquireConn
	server  *mysqlServer
	lock    string // the name of the user-level lock
	restore string // the statement that restores the session
	xid     string // as written in statements; empty unless it is an XA transaction
	binlog  bool   // the server writes a binary log; begin verifies that for an XA transaction
	bare    bool   // beginning and ending tx sends nothing to the server; see bareBeginner
	state   mysqlTxState
	onEnd   func(attached bool) // optional; takes over the connection if a prepared transaction is attached to it

	pending  *pendingStart // see mysql_joined.go
	restored bool          // restore has been sent with the last statement
}

type mysqlTxState int

const (
	txActive    mysqlTxState = iota
	txEnded                  // committed or rolled back
	txPrepared               // XA PREPARE has succeeded
	txUncertain              // the start, a commit or XA PREPARE has failed, and may have taken effect
)

// begin begins a local transaction, which is an XA transaction if xid is not empty. The transaction
// outlives ctx. Unless begin fails, the caller must call end. If the result has a pending start, the caller must
// send that before any other statement.
func (m *mysqlServer) begin(ctx context.Context, level sql.IsolationLevel, idle time.Duration, xid string) (*mysqlTx, error) {
	conn, done, err := acquireConn(ctx, m.db)
	if err != nil {
		return nil, err
	}
	t := &mysqlTx{conn: conn, done: done, server: m, lock: "assent:" + rand.Text(), binlog: m.binlog.Load()}
	var set string
	set, t.restore = m.sessionSettings(t.lock, level, idle, xid != "", t.binlog)
	if t.deferStart(set, xid); !t.bare {
		_, err = conn.ExecContext(ctx, set)
	}
	if err == nil {
		life, cancel := context.WithCancel(context.WithoutCancel(ctx))
		stop := context.AfterFunc(ctx, cancel)
		t.tx, err = conn.BeginTx(life, nil)
		stop()
	}
	if err != nil {
		if isMySQLError(err, mysqlSubqueryRows) {
			err = m.recheck(ctx, conn)
		}
		discard(conn)
		done()
		return nil, err
	}
	if xid == "" || t.bare {
		return t, nil
	}
	// Only BeginTx creates a *sql.Tx, but XA START fails inside the transaction that it begins.
	if err = t.exec(ctx, "ROLLBACK"); err == nil {
		err = t.exec(ctx, "XA START "+xid)
	}
	if err != nil {
		t.end(ctx, err) // t.xid is still empty: XA ROLLBACK would hit the branch of another session
		if isMySQLError(err, mysqlXADuplicate) {
			err = errBranchBusy
		}
		return nil, err
	}
	t.xid = xid
	return t, nil
}

func (t *mysqlTx) exec(ctx context.Context, statement string) error {
	_, err := t.tx.ExecContext(ctx, statement)
	return err
}

// commit commits the transaction. After an error it may have committed, and an XA transaction may be
// prepared; see xaBranches.repeat.
func (t *mysqlTx) commit(ctx context.Context) (err error) {
	switch {
	case t.xid == "":
		err = t.conclude(ctx, txEnded, "COMMIT")
	case t.server.mariaDB && t.binlog:
		// With ONE PHASE, MariaDB syncs only the binary log, but does not use it to recover an XA
		// transaction. After a crash the transaction would be prepared, not committed.
		err = t.conclude(ctx, txEnded, "XA PREPARE "+t.xid, "XA COMMIT "+t.xid)
	default:
		err = t.conclude(ctx, txEnded, "XA COMMIT "+t.xid+" ONE PHASE")
	}
	if err != nil {
		return &commitError{err}
	}
	return nil
}

// prepare prepares the XA transaction. It may be prepared even if an error is returned.
func (t *mysqlTx) prepare(ctx context.Context) error {
	return t.conclude(ctx, txPrepared, "XA PREPARE "+t.xid)
}

func (t *mysqlTx) conclude(ctx context.Context, next mysqlTxState, statements ...string) error {
	if t.bare {
		return t.concludeJoined(ctx, next, statements)
	}
	if t.xid != "" {
		if err := t.exec(ctx, "XA END "+t.xid); err != nil {
			return err
		}
	}
	t.state = txUncertain
	for _, statement := range statements {
		if err := t.exec(ctx, statement); err != nil {
			return err
		}
	}
	t.state = next
	return nil
}

// end rolls back the transaction if it is still active, and releases the connection, even if ctx has
// ended. cause is the error that ended the transaction, if any.
func (t *mysqlTx) end(ctx context.Context, cause error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), t.server.callTimeout)
	defer cancel()
	if t.state == txActive && t.rollback(ctx) == nil {
		t.state = txEnded
	}
	attached, err := t.releaseTx(ctx)
	switch {
	case attached:
	case t.state == txActive:
		discard(t.conn)
		t.killAbandoned(ctx)
	case t.state == txUncertain, err != nil, isMySQLError(cause, mysqlOptionPrevents, mysqlReadOnlyMode): // the next connection may reach the primary
		discard(t.conn)
	default:
		t.release(ctx)
	}
	t.done()
	if t.onEnd != nil {
		t.onEnd(attached)
	}
}

// releaseTx releases the *sql.Tx, and reports whether a prepared transaction is still attached to the session. Such
// a transaction rejects ROLLBACK.
func (t *mysqlTx) releaseTx(ctx context.Context) (attached bool, err error) {
	switch err = t.tx.Rollback(); {
	case t.state != txPrepared:
		return false, err
	case err == nil && t.bare && t.server.mariaDB: // it never detaches a transaction from a live session
		return true, nil
	case err == nil && t.bare:
		err = t.execLast(ctx, t.conn.ExecContext, "ROLLBACK")
	}
	return isMySQLError(err, mysqlXAWrongState), err
}

func (t *mysqlTx) rollback(ctx context.Context) error {
	statement := "ROLLBACK"
	if t.xid != "" {
		_ = t.exec(ctx, "XA END "+t.xid) // fails after a deadlock, when XA ROLLBACK is still required
		statement = "XA ROLLBACK " + t.xid
	}
	incomplete, err := mysqlRollback(ctx, t.tx, statement)
	if incomplete {
		t.server.log.Error("a rollback was incomplete: the work wrote to a table that is not transactional; convert it to InnoDB")
	}
	return err
}

// release restores the session and returns the connection to the pool.
func (t *mysqlTx) release(ctx context.Context) {
	if !t.restored {
		if _, err := t.conn.ExecContext(ctx, t.restore); err != nil {
			discard(t.conn)
		}
	}
	_ = t.conn.Close()
}

// killAbandoned ends the session of a closed connection. The server does not notice the closing while a
// statement runs, and keeps the transaction's locks for that long.
func (t *mysqlTx) killAbandoned(ctx context.Context) {
	conn, err := t.server.db.Conn(ctx)
	if err == nil {
		defer conn.Close()
		_, err = kill(ctx, conn, t.lock)
	}
	if err != nil {
		t.server.log.Debug("an abandoned session could not be killed", "error", err)
	}
}

// beginMySQL begins a local transaction.
func (p *Participant) beginMySQL(ctx context.Context, policy txPolicy, idle time.Duration) (t *mysqlTx, err error) {
	xa := p.xa != nil && policy.branch != nil
	if xa {
		t, err = p.xa.begin(ctx, policy.options.Isolation, idle, policy.branch)
	} else {
		t, err = p.mysql.begin(ctx, policy.options.Isolation, idle, "")
	}
	if err != nil || t.pending == nil || xa && policy.claimsRow {
		return t, err
	}
	if err := t.started(ctx, t.exec(ctx, t.pending.statements)); err != nil {
		if !errors.Is(err, errBranchBusy) {
			t.state = txUncertain // it has no row locks, so closing the connection is enough
		}
		t.end(ctx, err)
		return nil, err
	}
	return t, nil
}

// transactMySQL is transactOnce for MySQL and MariaDB.
func (p *Participant) transactMySQL(ctx context.Context, policy txPolicy, f func(tx *sql.Tx) (bool, error)) (err error) {
	t, err := p.beginMySQL(ctx, policy, p.idleLimit(ctx))
	if err != nil {
		return err
	}
	defer func() { t.end(ctx, err) }() // also if f panics
	commit, err := f(t.tx)
	if err == nil && commit {
		err = t.commit(ctx)
	}
	if errors.Is(err, sql.ErrTxDone) && ctx.Err() == nil {
		return fmt.Errorf("%w: %w", errTxEndedEarly, err)
	}
	return err
}
