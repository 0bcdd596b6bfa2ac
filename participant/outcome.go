package participant

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// The states of an outcome row; see the package comment.
const (
	statePrepared   = "prepared"
	stateCommitted  = "committed"
	stateRolledBack = "rolled_back"
	stateReadOnly   = "read_only"
	stateRefused    = "refused"
)

// row is an outcome row.
//
// The table's columns never change, because older versions share it and its role may not be allowed to
// alter it. So two fields are stored in columns that older versions ignore in that state: the cluster
// of a prepared row in reason, and retryable of a refused row in results.
type row struct {
	state, digest, token string
	opCount              int
	onePhase             bool
	term                 uint64
	operations           []json.RawMessage
	results              []json.RawMessage
	reason               string
	cluster              string // the cluster that prepared the branch; not read back
	retryable            bool   // a refusal was caused by a conflict
}

// retryableMark is the only element of results in the row of a retryable refusal.
const retryableMark = `"retryable"`

// reasonColumn returns the value of the reason column.
func (r *row) reasonColumn() string {
	if r.state == statePrepared {
		return r.cluster
	}
	return r.reason
}

// queries are a participant's statements, in its database's SQL dialect.
type queries struct {
	insert, read, lock, finish, touch, sync, vote, settle, inDoubt, insertCluster, claim,
	readForgotten, readForgottenAction, insertForgotten, raiseForgotten, services, page, find, remove string
}

func (q *queries) all() []*string {
	return []*string{
		&q.insert, &q.read, &q.lock, &q.finish, &q.touch, &q.sync, &q.vote, &q.settle, &q.inDoubt, &q.insertCluster, &q.claim,
		&q.readForgotten, &q.readForgottenAction, &q.insertForgotten, &q.raiseForgotten, &q.services, &q.page, &q.find, &q.remove,
	}
}

// plainQueries returns the statements with ? placeholders, for a database that runs one write
// transaction at a time.
func plainQueries() queries {
	return queries{
		insert: `INSERT INTO assent_outcome
			(txn, branch, state, digest, op_count, one_phase, token, term, home, operations, results, reason, updated_ms)
			VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING RETURNING '', TRUE`,
		read: readQuery,
		lock: readQuery,
		// One statement both locks the row and moves it out of prepared.
		finish: finishQuery("", "TRUE"),
		touch:  `UPDATE assent_outcome SET state = ?, term = ?, token = ?, updated_ms = ? WHERE txn = ? AND branch = ?`,
		vote:   `UPDATE assent_outcome SET state = ?, results = ?, reason = ? WHERE txn = ? AND branch = ?`,
		settle: `UPDATE assent_outcome SET state = ?, digest = ?, op_count = ?, one_phase = ?, token = ?, term = ?,
			operations = ?, results = ?, reason = ?, updated_ms = ? WHERE txn = ? AND branch = ?`,
		inDoubt: `SELECT txn, branch, updated_ms, coalesce(reason, '') FROM assent_outcome
			WHERE state = 'prepared' AND (txn > ? OR (txn = ? AND branch > ?)) AND (home < ` + legacyScopeEnd + ` OR home BETWEEN ? AND ?)
			ORDER BY txn, branch LIMIT ?`,
		insertCluster:       `INSERT INTO assent_cluster (cluster) VALUES (?) ON CONFLICT DO NOTHING`,
		readForgotten:       `SELECT max(forgotten) FROM assent_watermark WHERE shards = ? AND shard IN (?, ?)`,
		readForgottenAction: `SELECT max(w.forgotten) FROM assent_watermark w WHERE ` + ofAction,
		insertForgotten:     `INSERT INTO assent_watermark (shards, shard, forgotten) VALUES (?, ?, ?) ON CONFLICT DO NOTHING`,
		raiseForgotten:      `UPDATE assent_watermark SET forgotten = ? WHERE shards = ? AND shard = ? AND forgotten < ?`,
		services:            `SELECT count(*) < 2 FROM assent_watermark WHERE shards = ?`,
		page:                `SELECT txn FROM assent_outcome WHERE txn >= ? AND txn < ? ORDER BY txn LIMIT 1 OFFSET ?`,
		find:                `SELECT txn FROM assent_outcome WHERE ` + forgotten + ` ORDER BY txn LIMIT 1`,
		remove:              `DELETE FROM assent_outcome WHERE ` + forgotten,
	}
}

// forgotten matches the rows that may be deleted in a range of transaction ids.
const forgotten = `txn >= ? AND txn <= ? AND txn < ? AND (home = ? OR home BETWEEN ? AND ? AND home % ` + legacyScopeEnd + ` % ? = ?) AND state <> 'prepared'`

// ofAction matches an action's watermark, given its service's first scope and the shard bits of its id.
const ofAction = `w.shards > 0 AND w.shard = ? + ? % nullif(w.shards, 0)`

// finishQuery builds the statement that ends a prepared row. from goes between SET and WHERE, and alone
// is the expression that reports whether commits need no standby.
func finishQuery(from, alone string) string {
	return `UPDATE assent_outcome
		SET state = ?, term = ?, token = CASE WHEN token < ? THEN ? ELSE token END, updated_ms = ? ` + from + `
		WHERE txn = ? AND branch = ? AND state = 'prepared' AND term <= ? AND (token <= ? OR ? = '')
		RETURNING operations, ` + alone
}

const readQuery = `SELECT state, digest, op_count, one_phase, token, term, operations, results, reason
	FROM assent_outcome WHERE txn = ? AND branch = ?`

var (
	// errBranchBusy means that another call or a prepared transaction holds the branch's row.
	errBranchBusy = fmt.Errorf("%w: another call is working on this branch", ErrOverloaded)
	// errRaced means that another call changed the branch between two statements. The local
	// transaction had no effect and is retried.
	errRaced = errors.New("the branch changed concurrently")
)

// insertRow inserts the branch's row unless it exists, and reports whether it did. It must be the first
// statement of its transaction: the primary key then makes one of several concurrent duplicates the
// owner, and the others wait for it to finish. mark is the database's id of the local transaction, if
// it has one.
func (p *Participant) insertRow(ctx context.Context, tx *sql.Tx, c *Call, r row) (mark string, inserted bool, err error) {
	args, err := p.insertArgs(c, r)
	if err != nil {
		return "", false, err
	}
	if p.mysql != nil {
		_, err = tx.ExecContext(ctx, p.queries.insert, args...)
	} else {
		var noStandby bool
		err = tx.QueryRowContext(ctx, p.queries.insert, args...).Scan(&mark, &noStandby)
		p.noStandby.Store(noStandby) // false for a repeated call
	}
	inserted, err = p.insertResult(err)
	return mark, inserted, err
}

// insertArgs returns the arguments of queries.insert.
func (p *Participant) insertArgs(c *Call, r row) ([]any, error) {
	operations, err := encodeList(r.operations)
	if err != nil {
		return nil, err
	}
	if r.retryable {
		r.results = []json.RawMessage{json.RawMessage(retryableMark)}
	}
	results, err := encodeList(r.results)
	if err != nil {
		return nil, err
	}
	if r.state == stateRefused {
		operations = nil // never passed to a handler, and perhaps too large for the database
	}
	list := p.cfg.Dialect.list
	return []any{
		c.Transaction, c.Branch, r.state, r.digest, r.opCount, r.onePhase,
		r.token, int64(r.term), p.scope(c), list(operations), list(results), r.reasonColumn(), time.Now().UnixMilli(),
	}, nil
}

// insertResult interprets the error of queries.insert, and reports whether the row was inserted.
func (p *Participant) insertResult(err error) (bool, error) {
	switch {
	case err == nil:
		return true, nil
	case errors.Is(err, sql.ErrNoRows), isMySQLError(err, mysqlDuplicateKey):
		return false, nil
	case p.cfg.Dialect.lockTimeout(err):
		return false, fmt.Errorf("%w: %w", errBranchBusy, err)
	}
	return false, fmt.Errorf("insert outcome row: %w", err)
}

// claimRow is insertRow followed, if the row is new, by isForgotten.
func (p *Participant) claimRow(ctx context.Context, tx *sql.Tx, c *Call, r row) (mark string, inserted, below bool, err error) {
	if t := p.xa.unstarted(tx); t != nil {
		inserted, below, err = p.startAndClaim(ctx, t, c, r)
	} else if mark, inserted, err = p.insertRow(ctx, tx, c, r); inserted {
		below, err = p.isForgotten(ctx, tx, c)
	}
	return mark, inserted, below, err
}

// checkUnheld returns errBranchBusy if another process holds the branch, without waiting for LockTimeout.
// The coordinator then tries the next instance. The call must not be refused instead: the holder may
// still prepare or commit the branch, so only a stored refusal is safe, and that has to wait for the row.
func (p *Participant) checkUnheld(ctx context.Context, c *Call) error {
	if p.queries.claim == "" {
		return nil
	}
	err := p.transact(ctx, p.bookkeeping, func(tx *sql.Tx) (bool, error) {
		_, err := tx.ExecContext(ctx, p.queries.claim, c.Transaction, c.Branch)
		return false, err
	})
	if p.cfg.Dialect.lockTimeout(err) {
		return errBranchBusy
	}
	return err
}

// newRow returns the initial row of a prepare.
func newRow(c *Call, state string) row {
	return row{
		state: state, digest: c.Digest, opCount: c.Executed + c.Count, onePhase: c.OnePhase,
		token: c.Token, term: c.Term, operations: c.Operations, cluster: c.Cluster,
	}
}

type querier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// readRow returns the branch's row, or nil if there is none. query is queries.read, or queries.lock in
// a transaction that may write the row.
func (p *Participant) readRow(ctx context.Context, q querier, query string, c *Call) (*row, error) {
	var r row
	var operations, results []byte
	var reason sql.NullString
	var term int64
	err := q.QueryRowContext(ctx, query, c.Transaction, c.Branch).
		Scan(&r.state, &r.digest, &r.opCount, &r.onePhase, &r.token, &term, &operations, &results, &reason)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return nil, nil //nolint:nilnil // a missing row is not an error
	case err != nil:
		return nil, fmt.Errorf("read outcome row: %w", err)
	}
	switch r.state {
	case statePrepared, stateCommitted, stateRolledBack, stateReadOnly, stateRefused:
	default: // written by a newer version or another program, so draw no conclusion
		return nil, fmt.Errorf("outcome row of %s/%d: unknown state %q", c.Transaction, c.Branch, clip(r.state, 32))
	}
	r.term, r.reason = uint64(term), reason.String
	if r.operations, err = decodeList(operations); err != nil {
		return nil, err
	}
	if r.results, err = decodeList(results); err != nil {
		return nil, err
	}
	r.retryable = r.state == stateRefused && len(r.results) == 1 && string(r.results[0]) == retryableMark
	return &r, nil
}

// admit rejects a call that is older than one the row has seen. Otherwise it updates the row to state
// and to the highest term and token.
func (p *Participant) admit(ctx context.Context, tx *sql.Tx, c *Call, r *row, state string) error {
	if err := r.stale(c); err != nil {
		return err
	}
	token := max(r.token, c.Token)
	if state == r.state && c.Term == r.term && token == r.token {
		return p.syncRow(ctx, tx, keyOf(c))
	}
	if _, err := tx.ExecContext(ctx, p.queries.touch, state, int64(c.Term), token, time.Now().UnixMilli(), c.Transaction, c.Branch); err != nil {
		return fmt.Errorf("update outcome row: %w", err)
	}
	return nil
}

// syncRow makes the commit of tx wait until a row that tx has only read is durable. InnoDB shows a commit to
// other transactions before it has synced it, and only a transaction that writes waits for the log.
func (p *Participant) syncRow(ctx context.Context, tx *sql.Tx, key branchKey) error {
	if p.queries.sync == "" {
		return nil
	}
	if _, err := tx.ExecContext(ctx, p.queries.sync, key.transaction, key.branch); err != nil {
		return fmt.Errorf("update outcome row: %w", err)
	}
	return nil
}

func (r *row) stale(c *Call) error {
	switch {
	case c.Term < r.term:
		return fmt.Errorf("%w: term %d, but %d was seen", ErrStale, c.Term, r.term)
	case c.Token != "" && c.Token < r.token: // a call without a token claims no locks
		return fmt.Errorf("%w: the fencing token is older than the one seen", ErrStale)
	}
	return nil
}

// encodeList encodes a JSON array. It returns nil for an empty list.
func encodeList(list []json.RawMessage) ([]byte, error) {
	if len(list) == 0 {
		return nil, nil
	}
	// json.Marshal would rewrite the elements, and a handler must see the same bytes in every phase.
	b := []byte{'['}
	for i, v := range list {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, v...)
	}
	b = append(b, ']')
	if !json.Valid(b) {
		return nil, errors.New("a result is not valid JSON")
	}
	return b, nil
}

func decodeList(encoded []byte) ([]json.RawMessage, error) {
	if encoded == nil {
		return nil, nil
	}
	var list []json.RawMessage
	if err := json.Unmarshal(encoded, &list); err != nil {
		return nil, fmt.Errorf("outcome row: %w", err)
	}
	return list, nil
}
