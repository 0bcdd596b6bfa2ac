package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The baseline takes as few round trips as two-phase commit allows. Each statement is prepared once for each connection.
// BEGIN shares the round trip of the first step, and PREPARE TRANSACTION that of the last statements. Both phases run in
// parallel, except for the prepares of a one-shot transaction.
// The baseline logs no decision, so it could not recover from a crash.

// startByHand connects to two new databases.
func startByHand(ctx context.Context, cfg config) (s *system, stop func(), err error) {
	s = &system{name: "by hand", oneShot: cfg.oneShot}
	if s.databases, err = createDatabases(ctx, cfg, "by_hand"); err != nil {
		return nil, nil, err
	}
	var pools []*pgxpool.Pool
	stop = func() {
		for _, pool := range pools {
			pool.Close()
		}
	}
	for db, dsn := range s.databases {
		pool, err := newPool(ctx, dsn, database(db), cfg.clients)
		if err != nil {
			stop()
			return nil, nil, err
		}
		pools = append(pools, pool)
	}
	var lastID atomic.Int64
	s.transact = func(ctx context.Context, work func(session) error) error {
		var tx handSession
		for db, pool := range pools {
			conn, err := pool.Acquire(ctx)
			if err != nil {
				return err
			}
			defer conn.Release()
			tx.branches[db] = &branch{conn: conn.Conn().PgConn(), gid: fmt.Sprintf("'by hand %d'", lastID.Add(1))}
		}
		return tx.end(ctx, work(&tx))
	}
	return s, stop, nil
}

func newPool(ctx context.Context, dsn string, db database, size int) (*pgxpool.Pool, error) {
	cfg, err := pgxpool.ParseConfig(dsn)
	if err != nil {
		return nil, err
	}
	cfg.MaxConns = int32(size)
	cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
		for _, o := range operations {
			if o.database != db {
				continue
			}
			if _, err := conn.PgConn().Prepare(ctx, o.name, o.sql, nil); err != nil {
				return fmt.Errorf("prepare %s: %w", o.name, err)
			}
		}
		return nil
	}
	return pgxpool.NewWithConfig(ctx, cfg)
}

type handSession struct {
	branches [len(databaseNames)]*branch
	writes   bool // every transaction that writes leaves some statements for its commit
}

// now calls the databases one after the other. All transactions thus lock rows in the same order of databases, and no
// deadlock can span both.
func (s *handSession) now(ctx context.Context, calls ...call) ([]rows, error) {
	s.queue(calls)
	var byDatabase [len(databaseNames)][]rows
	for db, b := range s.branches {
		if len(b.queued) == 0 {
			continue
		}
		var err error
		if byDatabase[db], err = b.send(ctx, ""); err != nil {
			return nil, err
		}
	}
	results := make([]rows, len(calls))
	for i, c := range calls {
		results[i], byDatabase[c.database] = byDatabase[c.database][0], byDatabase[c.database][1:]
	}
	return results, nil
}

// atCommit must be the session's last step.
func (s *handSession) atCommit(_ context.Context, calls ...call) error {
	s.queue(calls)
	s.writes = true
	return nil
}

func (s *handSession) queue(calls []call) {
	for _, c := range calls {
		b := s.branches[c.database]
		b.queued = append(b.queued, c)
	}
}

// end commits the transaction, unless its work has failed. Any failure in the commit ends the benchmark, so nothing is
// cleaned up after one.
func (s *handSession) end(ctx context.Context, failure error) error {
	switch {
	case failure != nil:
		if err := s.inParallel(func(b *branch) error { return b.exec(ctx, "ROLLBACK") }); err != nil {
			return err
		}
		return failure
	case !s.writes:
		return s.inParallel(func(b *branch) error { return b.exec(ctx, "COMMIT") })
	}
	prepareAll := s.inParallel
	if len(s.branches[goodsDB].queued) > 0 { // rows are still to be locked in both databases; see now
		prepareAll = s.inTurn
	}
	err := prepareAll(func(b *branch) error {
		_, err := b.send(ctx, "PREPARE TRANSACTION "+b.gid)
		return err
	})
	if err != nil {
		return err
	}
	return s.inParallel(func(b *branch) error { return b.exec(ctx, "COMMIT PREPARED "+b.gid) })
}

func (s *handSession) inTurn(f func(*branch) error) error {
	if err := f(s.branches[ordersDB]); err != nil {
		return err
	}
	return f(s.branches[goodsDB])
}

func (s *handSession) inParallel(f func(*branch) error) error {
	var other sync.WaitGroup
	var otherErr error
	other.Go(func() { otherErr = f(s.branches[goodsDB]) })
	err := f(s.branches[ordersDB])
	other.Wait()
	return errors.Join(err, otherErr)
}

// branch is the transaction in one database.
type branch struct {
	conn   *pgconn.PgConn
	gid    string // as an SQL literal
	queued []call
}

func (b *branch) exec(ctx context.Context, statement string) error {
	return b.conn.Exec(ctx, statement).Close()
}

// send runs the queued calls in one round trip, followed by the statement last unless that is empty.
func (b *branch) send(ctx context.Context, last string) ([]rows, error) {
	calls, first := b.queued, 0
	b.queued = nil
	var batch pgconn.Batch
	if b.conn.TxStatus() == 'I' {
		batch.ExecParams("BEGIN", nil, nil, nil, nil)
		first = 1
	}
	for _, c := range calls {
		batch.ExecPrepared(c.name, encodeArgs(c.args), nil, nil)
	}
	if last != "" {
		batch.ExecParams(last, nil, nil, nil, nil)
	}
	responses, err := b.conn.ExecBatch(ctx, &batch).ReadAll()
	if err != nil {
		return nil, err
	}
	results := make([]rows, len(calls))
	for i, c := range calls {
		response := responses[first+i]
		if n := response.CommandTag.RowsAffected(); c.oneRow && n != 1 {
			return nil, fmt.Errorf("%s found %d rows instead of 1", c.name, n)
		}
		if results[i], err = decodeRows(response); err != nil {
			return nil, err
		}
	}
	return results, nil
}

func encodeArgs(args []any) [][]byte {
	encoded := make([][]byte, len(args))
	for i, arg := range args {
		list, isList := arg.([]int)
		if !isList {
			encoded[i] = fmt.Append(nil, arg)
			continue
		}
		elements := make([]string, len(list))
		for n, element := range list {
			elements[n] = strconv.Itoa(element)
		}
		encoded[i] = []byte("{" + strings.Join(elements, ",") + "}")
	}
	return encoded
}

func decodeRows(response *pgconn.Result) (decoded rows, err error) {
	for _, values := range response.Rows {
		row := make(map[string]int, len(values))
		for i, column := range response.FieldDescriptions {
			if row[column.Name], err = strconv.Atoi(string(values[i])); err != nil {
				return nil, err
			}
		}
		decoded = append(decoded, row)
	}
	return decoded, nil
}
