//go:build integration

package plaintx

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
)

// Work is what a program can do in its transaction.
type Work struct {
	Session
	pay     payFunc
	trace   *trace
	other   *sql.DB
	isRetry bool
}

// payFunc adds a payment to the transaction.
type payFunc func(ctx context.Context, s Session, item string) error

// insertPayment is the payment of a transaction that adds no operations. It shows what should become of an operation.
func insertPayment(ctx context.Context, s Session, item string) error {
	return s.Exec(ctx, `INSERT INTO payments VALUES ('`+item+`')`)
}

// trace records what a program has done and seen, in all its attempts.
type trace struct {
	mu       sync.Mutex
	attempts int
	notes    []string
	items    []string // of all calls of Pay, also those that were rolled back
}

func (t *trace) update(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
}

// Note adds to Outcome.Notes.
func (w *Work) Note(format string, args ...any) {
	w.trace.update(func() { w.trace.notes = append(w.trace.notes, fmt.Sprintf(format, args...)) })
}

// Pay adds a deferred operation, where the way has any.
func (w *Work) Pay(ctx context.Context, item string) error {
	w.trace.update(func() { w.trace.items = append(w.trace.items, item) })
	return w.pay(ctx, w.Session, item)
}

// With returns the work for a nested session.
func (w *Work) With(s Session) *Work {
	nested := *w
	nested.Session = s
	return &nested
}

func (w *Work) store(ctx context.Context, id string) error {
	return w.Exec(ctx, `INSERT INTO orders (id) VALUES ('`+id+`')`)
}

// order stores an order and pays for it.
func (w *Work) order(ctx context.Context, id string) error {
	if err := w.store(ctx, id); err != nil {
		return err
	}
	return w.Pay(ctx, id)
}

// read notes the result of a query.
func (w *Work) read(ctx context.Context, query string) error {
	value, err := w.Query(ctx, query)
	if err == nil {
		w.Note("%s", value)
	}
	return err
}

// rival commits another serializable transaction, unless this is a retry.
func (w *Work) rival(ctx context.Context, statements ...string) error {
	if w.isRetry {
		return nil
	}
	tx, err := w.other.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelSerializable})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after the commit
	for _, statement := range statements {
		if _, err := tx.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("the rival failed: %s", err.Error())
		}
	}
	return tx.Commit()
}
