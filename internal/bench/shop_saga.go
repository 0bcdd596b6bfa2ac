package bench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// This file is the baseline that a team without a coordinator writes: a saga over outbox tables.
//
//	order, message --relay--> inbox, debit, message --relay--> inbox, take, message --relay--> confirm the order
//
// Each step is one local transaction. The relays call the next database directly, without a broker. Nothing is refused or undone.

// sagaPoll is how long a relay sleeps after it has found nothing.
const sagaPoll = 5 * time.Millisecond

// sagaTables returns the statements that add the saga's tables to one of a shop's databases.
func sagaTables(database int) []string {
	const outbox = `CREATE TABLE outbox (id bigint PRIMARY KEY, order_id varchar(64) NOT NULL, customer int NOT NULL, item int NOT NULL)`
	if database == ordersDB {
		return []string{outbox, `ALTER TABLE orders ADD confirmed boolean NOT NULL DEFAULT false`}
	}
	return []string{outbox, `CREATE TABLE inbox (id bigint PRIMARY KEY)`}
}

type sagaMessage struct {
	id             int64
	order          string
	customer, item int
}

// shopSaga places the orders of a shop.
type shopSaga struct {
	*shop
	lastID  atomic.Int64
	waiting sync.Map // a channel for each unconfirmed order, by the id of its messages

	send, receive, confirm string // in the engine's dialect
}

func newShopSaga(s *shop) *shopSaga {
	return &shopSaga{
		shop:    s,
		send:    s.engine.inDialect(`INSERT INTO outbox VALUES ($1, $2, $3, $4)`),
		receive: s.engine.inDialect(`INSERT INTO inbox VALUES ($1)`),
		confirm: s.engine.inDialect(`UPDATE orders SET confirmed = true WHERE id = $1`),
	}
}

// placeOrder stores a pending order, and waits until the relays have confirmed it.
func (s *shopSaga) placeOrder(ctx context.Context, id string) error {
	m, confirmed := sagaMessage{s.lastID.Add(1), id, randomAccount(), s.chooseItem()}, make(chan struct{})
	s.waiting.Store(m.id, confirmed)
	tx, err := s.begin(ctx, id, m.customer, m.item)
	if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, s.send, m.id, m.order, m.customer, m.item); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	select {
	case <-confirmed:
		s.placed.Add(1)
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// withRelays runs the relays only during a round, so that their polls do not burden the other forms.
func (s *shopSaga) withRelays(ctx context.Context, round func(context.Context) error) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	stop := make(chan struct{})
	var relays sync.WaitGroup
	for from, deliver := range map[int]func(context.Context, sagaMessage) error{
		ordersDB: func(ctx context.Context, m sagaMessage) error {
			return s.step(ctx, paymentsDB, m, boundStatement{s.debit, []any{orderPrice, m.customer, orderPrice}})
		},
		paymentsDB: func(ctx context.Context, m sagaMessage) error {
			return s.step(ctx, stockDB, m, boundStatement{s.take, []any{1, m.item, 1}})
		},
		stockDB: s.confirmOrder,
	} {
		relays.Go(func() {
			if err := s.relay(ctx, s.dbs[from], deliver, stop); err != nil {
				fail(fmt.Errorf("relay from the %s: %w", shopDatabases[from].name, err))
			}
		})
	}
	err := round(ctx)
	close(stop)
	relays.Wait()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (s *shopSaga) step(ctx context.Context, database int, m sagaMessage, work boundStatement) error {
	return s.engine.commitAll(ctx, s.dbs[database],
		boundStatement{s.receive, []any{m.id}}, work, boundStatement{s.send, []any{m.id, m.order, m.customer, m.item}})
}

// confirmOrder needs no inbox, because its statement is idempotent.
func (s *shopSaga) confirmOrder(ctx context.Context, m sagaMessage) error {
	if _, err := s.dbs[ordersDB].ExecContext(ctx, s.confirm, m.order); err != nil {
		return err
	}
	if confirmed, waits := s.waiting.LoadAndDelete(m.id); waits {
		close(confirmed.(chan struct{}))
	}
	return nil
}

// relay delivers the messages of each poll in parallel, and then deletes them. It ends once stop is closed and the outbox is empty.
func (s *shopSaga) relay(ctx context.Context, from *sql.DB, deliver func(context.Context, sagaMessage) error, stop <-chan struct{}) error {
	conn, err := from.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := conn.ExecContext(ctx, s.engine.relaySetting); err != nil {
		return err
	}
	for {
		messages, err := pollOutbox(ctx, conn)
		if err != nil {
			return err
		}
		if len(messages) == 0 {
			select {
			case <-time.After(sagaPoll):
				continue
			case <-stop:
				return nil
			}
		}
		var deliveries sync.WaitGroup
		ids, failures := make([]string, len(messages)), make([]error, len(messages))
		for i, m := range messages {
			ids[i] = strconv.FormatInt(m.id, 10)
			deliveries.Go(func() { failures[i] = deliver(ctx, m) })
		}
		deliveries.Wait()
		if err := errors.Join(failures...); err != nil {
			return err
		}
		remove := s.engine.deleteMessages(strings.Join(ids, ","))
		if _, err := conn.ExecContext(ctx, remove.sql, remove.args...); err != nil {
			return err
		}
	}
}

func pollOutbox(ctx context.Context, conn *sql.Conn) (messages []sagaMessage, err error) {
	rows, err := conn.QueryContext(ctx, `SELECT id, order_id, customer, item FROM outbox ORDER BY id LIMIT 100`)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var m sagaMessage
		if err := rows.Scan(&m.id, &m.order, &m.customer, &m.item); err != nil {
			return nil, err
		}
		messages = append(messages, m)
	}
	return messages, rows.Err()
}
