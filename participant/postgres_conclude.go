package participant

import (
	"context"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"
)

// The service's work may change settings of its local transaction, such as a tenant's role or the search
// path. They are still in effect for the package's final statements, and only the role that prepares a
// transaction may end it. The transaction therefore records the role that began it.

// rememberRole is an extra FROM item that records the current role.
const rememberRole = ` CROSS JOIN set_config('assent.session', current_setting('session_authorization'), true) assent_session
	CROSS JOIN set_config('assent.role', current_setting('role'), true) assent_role`

// ownRole is a list of expressions that restore the recorded role. Their order matters, because setting
// session_authorization resets role.
const ownRole = `set_config('session_authorization', current_setting('assent.session'), true), set_config('role', current_setting('assent.role'), true)`

// conclude runs the final statements of a branch's local transaction in one round trip. If isNew is set,
// it updates the branch's row to r. It prepares a two-phase branch, which detaches the work from tx.
// Otherwise it reports that tx must be committed.
//
// Deferred constraints and triggers run first, under the work's own settings.
//
// PREPARE TRANSACTION returns no error in an aborted transaction or outside a transaction. So the
// statement before it must fail in those cases, and the one after it must find the prepared
// transaction. BEGIN gives tx's rollback a transaction to end, so the connection returns to the pool
// clean.
func (n *native) conclude(ctx context.Context, tx *sql.Tx, c *Call, mark string, r *row, isNew bool) (commit bool, err error) {
	text := `SET CONSTRAINTS ALL IMMEDIATE; SET LOCAL search_path = pg_catalog, pg_temp; ` +
		`SELECT 1 / (pg_current_xact_id()::xid = '` + mark + `'::xid)::int, ` + ownRole + `, ` + keepDurable
	if n.p.usesCommitGuard() {
		text = closeCommitGuard + "; " + text
	}
	if isNew {
		update, err := n.settle(c, r)
		if err != nil {
			return false, err
		}
		text += "; " + update
	}
	if c.OnePhase || r.state == stateReadOnly || c.reservation != nil {
		if _, err := tx.ExecContext(ctx, text); err != nil {
			return false, &prepareError{err}
		}
		return true, nil
	}
	gid := gidOf(c)
	res, err := tx.ExecContext(ctx, text+`; PREPARE TRANSACTION '`+gid+`'; BEGIN; `+
		`SELECT 1 FROM pg_prepared_xact() WHERE gid = '`+gid+`' AND transaction = '`+mark+`'::xid`)
	if err != nil {
		return false, &prepareError{err}
	}
	switch found, err := res.RowsAffected(); {
	case err != nil:
		return false, err
	case found != 1:
		return false, errors.New("the transaction was not prepared, or was ended immediately")
	}
	n.held.add(c, r.results)
	return false, nil
}

// prepareError is an error of conclude's statements. Unless it is a connection failure (see
// connectionClasses), nothing was prepared or committed.
type prepareError struct{ error }

func (e *prepareError) Unwrap() error { return e.error }

// settle returns the statement that updates the branch's row to r.
func (n *native) settle(c *Call, r *row) (string, error) {
	operations, err := encodeList(r.operations)
	if err != nil {
		return "", err
	}
	results, err := encodeList(r.results)
	if err != nil {
		return "", err
	}
	query := strings.Replace(plainQueries().settle, "assent_outcome", n.outcomes, 1)
	return inlineArgs(query, r.state, r.digest, r.opCount, r.onePhase, r.token, int64(r.term), operations, results,
		r.reasonColumn(), time.Now().UnixMilli(), c.Transaction, c.Branch), nil
}

// inlineArgs inlines a query's arguments, because a multi-statement query cannot have parameters.
func inlineArgs(query string, args ...any) string {
	var b strings.Builder
	for i, part := range strings.Split(query, "?") {
		if i > 0 {
			switch arg := args[i-1].(type) {
			case string: // hex-encoded, because the meaning of quotes depends on settings
				b.WriteString("convert_from(decode('" + hex.EncodeToString([]byte(arg)) + "', 'hex'), 'UTF8')")
			case []byte:
				if arg == nil {
					b.WriteString("NULL")
				} else {
					b.WriteString("decode('" + hex.EncodeToString(arg) + "', 'hex')")
				}
			default:
				fmt.Fprint(&b, arg)
			}
		}
		b.WriteString(part)
	}
	return b.String()
}

// newNative resolves the outcome table's qualified name, so that it is found under any search path.
func newNative(ctx context.Context, p *Participant) (*native, error) {
	n := &native{boundDatabase: boundDatabase{p: p}}
	err := p.cfg.DB.QueryRowContext(ctx, `SELECT quote_ident(s.nspname) || '.assent_outcome' FROM pg_class t JOIN pg_namespace s ON s.oid = t.relnamespace
		WHERE t.oid = to_regclass('assent_outcome')`).Scan(&n.outcomes)
	if err != nil {
		return nil, fmt.Errorf("look up the schema of assent_outcome: %w", err)
	}
	return n, nil
}
