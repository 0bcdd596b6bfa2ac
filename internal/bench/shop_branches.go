package bench

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strconv"
	"strings"
	"sync"

	assent "github.com/assent-tx/assent"
)

// shopWrite is the part of an order in one database.
type shopWrite struct {
	database int
	key      string
	boundStatement
}

// writes returns the writes of a new order, as three services would make them one after the other. The stock comes first,
// so a hot item stays locked for the whole order.
func (s *shop) writes(id string) []shopWrite {
	customer, item := randomAccount(), s.chooseItem()
	return []shopWrite{
		{stockDB, "stock/" + strconv.Itoa(item), boundStatement{s.take, []any{1, item, 1}}},
		{paymentsDB, "account/" + strconv.Itoa(customer), boundStatement{s.debit, []any{orderPrice, customer, orderPrice}}},
		{ordersDB, "orders/" + id, boundStatement{s.insert, []any{id, customer, item, orderPrice}}},
	}
}

// placeOwn places an order as three own branches.
func (s *shop) placeOwn(ctx context.Context, client *assent.Client, id string) error {
	return s.runBranches(ctx, client, s.writes(id))
}

// placeNamed places the same order, but names its branches at the begin.
func (s *shop) placeNamed(ctx context.Context, client *assent.Client, id string) error {
	writes := s.writes(id)
	branches := make([]assent.Option, len(writes))
	for i, w := range writes {
		branches[i] = assent.WithBranch(s.ownDatabase(w.database), assent.Exclusive(w.key))
	}
	return s.runBranches(ctx, client, writes, branches...)
}

func (s *shop) ownDatabase(database int) assent.OwnDatabase {
	return assent.OwnDatabase{
		Service: s.service(database), DB: s.dbs[database], MySQL: s.engine.mysql, MultiStatements: true, Isolation: sql.LevelReadCommitted,
	}
}

func (s *shop) runBranches(ctx context.Context, client *assent.Client, writes []shopWrite, options ...assent.Option) error {
	// An interrupted order must still finish, or its prepared branches would block the next run.
	err := client.Run(context.WithoutCancel(ctx), func(ctx context.Context, tx *assent.Tx) error {
		for _, w := range writes {
			err := tx.Own(ctx, s.ownDatabase(w.database), func(ctx context.Context, local *sql.Tx) error {
				_, err := local.ExecContext(ctx, w.sql, w.args...)
				return err
			}, assent.Exclusive(w.key))
			if err != nil {
				return err
			}
		}
		return nil
	}, append(options, assent.WithTimeout(paymentTimeout), assent.Completed())...)
	if err == nil {
		s.placed.Add(1)
	}
	return err
}

// twoPhaseSQL has a server's statements for a prepared transaction, whose name replaces each "NAME".
type twoPhaseSQL struct{ begin, prepare, commit, rollback string }

// bareBranch is a prepared transaction without a coordinator.
type bareBranch struct {
	conn *sql.Conn
	name string
}

func (b bareBranch) exec(ctx context.Context, statement string) error {
	_, err := b.conn.ExecContext(ctx, strings.ReplaceAll(statement, "NAME", "'"+b.name+"'"))
	return err
}

// placeBare prepares the same writes, and commits them in parallel. It keeps no log, so it could not recover from a crash.
func (s *shop) placeBare(ctx context.Context, id string) (err error) {
	ctx = context.WithoutCancel(ctx) // as in placeOwn
	var prepared []bareBranch
	end := s.engine.twoPhase.commit
	for _, w := range s.writes(id) {
		var branch bareBranch
		if branch, err = s.prepareBare(ctx, id, w); err != nil {
			end = s.engine.twoPhase.rollback
			break
		}
		prepared = append(prepared, branch)
	}
	errs := make([]error, len(prepared))
	var ending sync.WaitGroup
	for i, branch := range prepared {
		ending.Go(func() { errs[i] = errors.Join(branch.exec(ctx, end), branch.conn.Close()) })
	}
	ending.Wait()
	if err = errors.Join(err, errors.Join(errs...)); err == nil {
		s.placed.Add(1)
	}
	return err
}

func (s *shop) prepareBare(ctx context.Context, id string, w shopWrite) (b bareBranch, err error) {
	b.name = s.service(w.database) + "-" + id
	if b.conn, err = s.dbs[w.database].Conn(ctx); err != nil {
		return b, err
	}
	if err = b.exec(ctx, s.engine.twoPhase.begin); err == nil {
		_, err = b.conn.ExecContext(ctx, w.sql, w.args...)
	}
	if err == nil {
		err = b.exec(ctx, s.engine.twoPhase.prepare)
	}
	if err != nil { // closing the connection rolls back whatever it has begun
		_ = b.conn.Raw(func(any) error { return driver.ErrBadConn })
	}
	return b, err
}
