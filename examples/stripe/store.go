package main

import (
	"context"
	"database/sql"
	"errors"

	_ "modernc.org/sqlite" // registers the "sqlite" driver
)

// payment is what the adapter remembers about one action. Neither field changes once it is set.
type payment struct {
	intent  string // the only PaymentIntent that may be confirmed; if empty, none ever will be
	refusal string // if set, every charge is refused with this reason
}

// store keeps payments by key. Each write is one atomic statement, so calls need no other locking.
type store struct{ db *sql.DB }

func openStore(ctx context.Context, file string) (*store, error) {
	db, err := sql.Open("sqlite", file+"?_pragma=busy_timeout(5000)&_pragma=journal_mode(WAL)&_pragma=synchronous(FULL)")
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(1) // SQLite has one writer; queue here rather than poll its lock
	_, err = db.ExecContext(ctx, `CREATE TABLE IF NOT EXISTS payment (key TEXT PRIMARY KEY, intent TEXT NOT NULL, refusal TEXT NOT NULL)`)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &store{db}, nil
}

func (s *store) get(ctx context.Context, key string) (p payment, found bool, err error) {
	err = s.db.QueryRowContext(ctx, `SELECT intent, refusal FROM payment WHERE key = ?`, key).Scan(&p.intent, &p.refusal)
	if errors.Is(err, sql.ErrNoRows) {
		return p, false, nil
	}
	return p, err == nil, err
}

// add stores a payment unless the key has one, and returns the one that is stored.
func (s *store) add(ctx context.Context, key string, p payment) (payment, error) {
	return s.write(ctx, key, `INSERT INTO payment VALUES (?, ?, ?) ON CONFLICT DO NOTHING`, p.intent, p.refusal)
}

// refuse stores a refusal unless the key has one, and returns the payment.
func (s *store) refuse(ctx context.Context, key, reason string) (payment, error) {
	return s.write(ctx, key,
		`INSERT INTO payment VALUES (?, '', ?) ON CONFLICT DO UPDATE SET refusal = excluded.refusal WHERE refusal = ''`, reason)
}

func (s *store) write(ctx context.Context, key, statement string, args ...any) (payment, error) {
	if _, err := s.db.ExecContext(ctx, statement, append([]any{key}, args...)...); err != nil {
		return payment{}, err
	}
	p, _, err := s.get(ctx, key)
	return p, err
}
