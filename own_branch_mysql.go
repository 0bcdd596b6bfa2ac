package assent

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/sdk/routine"
)

// xaScript is the reply of assent_v1_begin_own; see sdk/sql/README.md.
type xaScript struct {
	Enter, Prepare, Rollback []string
	Session                  string
}

// outcomeKey is the part of a ticket that identifies the branch's outcome row.
type outcomeKey struct {
	Transaction string
	Branch      int64
}

// killTimeout is long, because the pool may be exhausted.
const killTimeout = time.Minute

// xaBranch is a localBranch on MySQL.
type xaBranch struct {
	pool     *sql.DB
	conn     *sql.Conn
	local    *sql.Tx
	script   xaScript
	row      outcomeKey
	joins    bool // see OwnDatabase.MultiStatements
	level    sql.IsolationLevel
	markers  xaMarkers
	prepared bool

	mayHideErrors  bool  // the account can see a routine whose handler could hide that XA has rejected a statement
	rejectedBefore int64 // the session's count of such statements before the work
}

const multiStatementsHint = "OwnDatabase.MultiStatements needs multiStatements=true in the DSN"

// requests joins statements if the connection allows that. The server stops at the first statement that fails.
func (b *xaBranch) requests(statements []string) []string {
	if b.joins {
		return []string{strings.Join(statements, "; ")}
	}
	return statements
}

func (b *xaBranch) enter(ctx context.Context, d OwnDatabase, ticket string) (_ *sql.Tx, err error) {
	// Only BeginTx creates a *sql.Tx. The script replaces its transaction with an XA transaction.
	if b.local, err = b.conn.BeginTx(ctx, nil); err != nil {
		return nil, err
	}
	b.mayHideErrors, err = routine.SearchOf(b.pool).Found(func(query string, n *int) error {
		return b.local.QueryRowContext(ctx, query).Scan(n)
	})
	if err != nil {
		return nil, err
	}
	b.level = d.Isolation
	// With arguments, the driver would by default prepare the call in a round trip of its own.
	call := fmt.Sprintf(`CALL assent_v1_begin_own(_utf8mb4 X'%x', %s)`, ticket, levelArgument(b.level))
	var reply []byte
	if err := b.local.QueryRowContext(ctx, call).Scan(&reply); sqlState(err) == "AS005" {
		return nil, cmp.Or(d.checkIsolation(ctx, b.local), err)
	} else if err != nil {
		return nil, err
	}
	if err := cmp.Or(json.Unmarshal(reply, &b.script), json.Unmarshal([]byte(ticket), &b.row)); err != nil {
		return nil, err
	}
	err = execAll(ctx, b.local.ExecContext, b.requests(b.script.Enter))
	if b.joins && sqlState(err) == "42000" { // the state of a syntax error
		err = fmt.Errorf("%w; %s", err, multiStatementsHint)
	}
	if err == nil && b.mayHideErrors {
		b.rejectedBefore, err = routine.RejectedInXA.Count(ctx, b.local)
	}
	return b.local, err
}

func (b *xaBranch) hasSnapshot() bool { return b.level == sql.LevelRepeatableRead }

func (b *xaBranch) prepare(ctx context.Context, needed []int) error {
	err := b.checkMarkers(ctx, needed)
	if err == nil {
		err = b.checkRejected(ctx)
	}
	if err == nil {
		_, err = b.local.ExecContext(ctx, b.script.Prepare[0]) // XA END
	}
	switch {
	case errors.Is(err, ErrStepRolledBack), errors.Is(err, errStepNotCounted), errors.Is(err, routine.ErrRejectedInXA):
		return err
	case errors.Is(err, sql.ErrTxDone) && ctx.Err() == nil:
		return errEndedByFunction
	case strings.HasPrefix(sqlState(err), "XA"): // it can only be rolled back
		return fmt.Errorf("%w: %w", errIgnoredByFunction, err)
	case err != nil:
		return fmt.Errorf("the work is lost, perhaps because the function outlasted the transaction's timeout or left rows open: %w", err)
	}
	if err := execAll(ctx, b.local.ExecContext, b.requests(b.script.Prepare[1:])); err != nil {
		return fmt.Errorf("%w: %w", errMaybePrepared, err)
	}
	b.prepared = true
	return nil
}

// checkRejected returns an error if the work may have gone on without a write that a plain transaction would have made.
func (b *xaBranch) checkRejected(ctx context.Context) error {
	if !b.mayHideErrors {
		return nil
	}
	rejected, err := routine.RejectedInXA.Count(ctx, b.local)
	if err == nil && rejected > b.rejectedBefore {
		return routine.ErrRejectedInXA
	}
	return err
}

// end closes the connection unless its session is known to be clean. The server then discards what is not prepared.
func (b *xaBranch) end(ctx context.Context) {
	if b.local != nil {
		_ = b.local.Rollback() // only releases the *sql.Tx: an XA transaction rejects it
	}
	if b.prepared {
		return
	}
	ctx, cancel := rollbackContext(ctx)
	defer cancel()
	err := execAll(ctx, b.conn.ExecContext, b.script.Rollback)
	if err != nil || b.script.Rollback == nil {
		_ = b.conn.Raw(func(any) error { return driver.ErrBadConn })
	}
	if err != nil && sqlState(err) == "" {
		killed := make(chan struct{})
		go func() {
			defer close(killed)
			b.kill(context.WithoutCancel(ctx))
		}()
		select {
		case <-killed:
		case <-ctx.Done(): // the caller must not wait for the pool
		}
	}
}

// kill ends the session of the closed connection. The driver cancels a statement only by closing the socket, which the
// server does not notice while the statement runs. If this fails, the session's lock timeout still applies.
func (b *xaBranch) kill(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	conn, err := b.pool.Conn(ctx)
	if err != nil {
		return
	}
	defer conn.Close()
	var id sql.NullInt64
	if conn.QueryRowContext(ctx, b.script.Session).Scan(&id) == nil && id.Valid {
		_, _ = conn.ExecContext(ctx, fmt.Sprint("KILL CONNECTION ", id.Int64))
	}
}

func execAll(ctx context.Context, exec func(context.Context, string, ...any) (sql.Result, error), statements []string) error {
	for _, statement := range statements {
		if _, err := exec(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// mysqlState matches the SQLSTATE in an error of github.com/go-sql-driver/mysql, which has no method for it.
var mysqlState = regexp.MustCompile(`^Error \d+ \((\w{5})\)`)
