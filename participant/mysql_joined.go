package participant

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
)

// On the MySQL agent's connections, the package joins its own statements. The server runs them in order, and stops at
// the first error. A branch on MariaDB then takes three round trips besides its work:
//
//	configure and check the session; XA START; insert the outcome row; read the watermark
//	XA END; XA PREPARE
//	XA COMMIT; restore the session
//
// The session is still configured for each transaction. That adds no round trip, and the server's settings have to be
// checked each time anyway.

// bareBeginner is a driver's connection that accepts several statements in one request, and can create a *sql.Tx
// without a transaction on the server.
type bareBeginner interface {
	// BeginBareNext makes the next BeginTx, and the end of its transaction, send no statement.
	BeginBareNext()
}

// pendingStart is the start of a bare transaction that has not been sent yet.
type pendingStart struct{ statements, xid string }

// deferStart makes the transaction bare, if its connection supports that. set configures the session.
func (t *mysqlTx) deferStart(set, xid string) {
	_ = t.conn.Raw(func(driverConn any) error { // if the connection is closed, its next use fails too
		if c, ok := driverConn.(bareBeginner); ok {
			c.BeginBareNext()
			start := "START TRANSACTION"
			if xid != "" {
				start = "XA START " + xid
			}
			t.bare, t.pending = true, &pendingStart{set + "; " + start, xid}
		}
		return nil
	})
}

// started records the result of the request that began with the pending start, and returns the error to report.
//
// Most errors do not reveal which statement failed. t.xid then stays empty, because XA ROLLBACK could hit the branch
// of another session. If the XA transaction has started, it rejects end's ROLLBACK, and ends with its connection.
func (t *mysqlTx) started(ctx context.Context, err error) error {
	xid := t.pending.xid
	t.pending = nil
	switch {
	case err == nil, isMySQLError(err, mysqlDuplicateKey):
		t.xid = xid
	case isMySQLError(err, mysqlXADuplicate):
		return errBranchBusy
	case isMySQLError(err, mysqlSubqueryRows):
		t.state = txUncertain // the next connection may reach the primary
		return t.server.recheck(ctx, t.conn)
	}
	return err
}

// unstarted returns the XA transaction of tx if its start is pending, and otherwise nil. x may be nil.
func (x *xaBranches) unstarted(tx *sql.Tx) *mysqlTx {
	if x == nil {
		return nil
	}
	if t, ok := x.active.Load(tx); ok && t.(*mysqlTx).pending != nil {
		return t.(*mysqlTx)
	}
	return nil
}

// startAndClaim is claimRow for a transaction whose start is pending.
func (p *Participant) startAndClaim(ctx context.Context, t *mysqlTx, c *Call, r row) (inserted, below bool, err error) {
	args, err := p.insertArgs(c, r)
	if err != nil {
		return false, false, err
	}
	query := p.queries.insert
	readsWatermark := p.cfg.Isolation == sql.LevelReadCommitted && c.Shards > 0 && !p.runsActions // see isForgotten
	if readsWatermark {
		query, args = query+"; "+p.queries.readForgotten, append(args, c.Shards, c.Shard, p.scope(c))
	}
	if query, err = inlineMySQLArgs(query, args); err != nil {
		return false, false, err
	}
	query = t.pending.statements + "; " + query
	var watermark sql.NullString
	if readsWatermark {
		err = t.tx.QueryRowContext(ctx, query).Scan(&watermark)
	} else {
		err = t.exec(ctx, query)
	}
	if rejected := t.started(ctx, err); !errors.Is(rejected, err) { // the insert was not reached
		return false, false, rejected
	}
	if inserted, err = p.insertResult(err); !inserted {
		return false, false, err
	}
	if readsWatermark {
		return true, p.forget.covers(c) || c.Transaction < watermark.String, nil
	}
	below, err = p.isForgotten(ctx, t.tx, c)
	return true, below, err
}

// inlineMySQLArgs replaces each ? in one of the package's queries, because joined statements cannot be prepared. Text is
// written in hex, which means the same in every character set and sql_mode.
func inlineMySQLArgs(query string, args []any) (string, error) {
	b := make([]byte, 0, 4*len(query))
	for _, arg := range args {
		value, err := driver.DefaultParameterConverter.ConvertValue(arg)
		if err != nil {
			return "", err
		}
		before, after, _ := strings.Cut(query, "?")
		b, query = append(b, before...), after
		switch value.(type) {
		case nil:
			b = append(b, "NULL"...)
		case string, []byte:
			b = fmt.Appendf(b, "X'%x'", value)
		default: // a number or a boolean
			b = fmt.Append(b, value)
		}
	}
	return string(b) + query, nil
}

// execLast runs the statement that frees the session of its transaction. For a bare transaction, the same request
// restores the session, so the statement may have taken effect even if the server returns an error.
func (t *mysqlTx) execLast(ctx context.Context, exec func(context.Context, string, ...any) (sql.Result, error), statement string) error {
	if t.bare {
		statement += "; " + t.restore
	}
	_, err := exec(ctx, statement)
	t.restored = t.bare && err == nil
	return err
}

// concludeJoined is conclude for a bare transaction.
func (t *mysqlTx) concludeJoined(ctx context.Context, next mysqlTxState, statements []string) (err error) {
	joined := strings.Join(statements, "; ")
	if t.xid != "" {
		joined = "XA END " + t.xid + "; " + joined
	}
	if next == txEnded {
		err = t.execLast(ctx, t.tx.ExecContext, joined)
	} else {
		err = t.exec(ctx, joined)
	}
	if t.state = next; err != nil {
		t.state = txUncertain
	}
	return err
}
