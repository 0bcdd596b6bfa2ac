package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// exchange runs the pending statements and those from send in one round trip. The server skips all statements that
// follow an error.
func (tx *groupTx) exchange(ctx context.Context, send func(*pgconn.Pipeline), read func(*pgconn.Pipeline) error) error {
	p, pending := tx.conn.PgConn().StartPipeline(ctx), tx.pending
	tx.pending = nil
	tx.sendAll(p, pending)
	send(p)
	err := p.Sync()
	for i := 0; i < len(pending) && err == nil; i++ {
		if _, err = skipResults(p, 1); err != nil && pending[i] == lockKeys {
			err = fmt.Errorf("%w: %w", sqlagent.ErrKeyLocks, err)
		}
	}
	if err != nil {
		err = lost(err)
	} else {
		err = read(p)
	}
	return cmp.Or(err, p.Close())
}

// flush runs the pending statements.
func (tx *groupTx) flush(ctx context.Context) error {
	if len(tx.pending) == 0 {
		return nil
	}
	return tx.exchange(ctx, func(*pgconn.Pipeline) {}, func(*pgconn.Pipeline) error { return nil })
}

func (tx *groupTx) send(p *pgconn.Pipeline, text string, args [][]byte) {
	if prepared := tx.prepared[text]; prepared != nil && prepared.Name != "" {
		p.SendQueryPrepared(prepared.Name, args, nil, nil)
	} else {
		p.SendQueryParams(text, args, nil, nil, nil)
	}
}

// sendOwn is like send, for a statement whose result columns cannot change, so the server need not describe them.
func (tx *groupTx) sendOwn(p *pgconn.Pipeline, text string, args [][]byte) {
	if prepared := tx.prepared[text]; prepared != nil && prepared.Name != "" {
		p.SendQueryStatement(prepared, args, nil, nil)
	} else {
		tx.send(p, text, args)
	}
}

func (tx *groupTx) sendAll(p *pgconn.Pipeline, texts []string) {
	for _, text := range texts {
		var args [][]byte
		if text == lockKeys {
			args = lockArguments(tx.pendingLocks)
		}
		tx.sendOwn(p, text, args)
	}
}

func nextResult(p *pgconn.Pipeline) (*pgconn.ResultReader, error) {
	result, err := p.GetResults()
	rows, ok := result.(*pgconn.ResultReader)
	if err == nil && !ok {
		err = lost(errors.New("the server sent no result for a statement"))
	}
	return rows, err
}

// skipResults reads the results of n statements, and returns the command tag of the last.
func skipResults(p *pgconn.Pipeline, n int) (tag pgconn.CommandTag, err error) {
	for ; n > 0 && err == nil; n-- {
		var rows *pgconn.ResultReader
		if rows, err = nextResult(p); err == nil {
			tag, err = rows.Close()
		}
	}
	return tag, err
}
