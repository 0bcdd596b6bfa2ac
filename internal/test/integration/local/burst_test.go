//go:build deep

package local

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// These tests repeat those of ReserveFirstLimit in package client with real servers, in real time.

const (
	burstPool    = 20
	burstBalance = 1_000_000
)

// rushedShop has the guide's shop and bank. Each order costs 1.
type rushedShop struct {
	*system
	callers sync.WaitGroup

	mu       sync.Mutex
	outcomes map[string]int
}

func TestReserveFirstUnderLoad(t *testing.T) {
	s := &rushedShop{system: (&system{server: postgreSQLServer(pgtest.Start(t))}).withDeclaredBank(t)}
	s.sql(t, "guide_bank", fmt.Sprint(`UPDATE account SET balance = `, burstBalance))
	s.db = s.open(t, s.admin, "guide_shop")
	s.db.SetMaxOpenConns(burstPool)
	s.db.SetMaxIdleConns(burstPool)

	t.Run("5,000 callers at once all commit", func(t *testing.T) {
		s.start(t.Context(), 5000, debit)
		if got := s.finish(t); got["committed"] != 5000 {
			t.Errorf("outcomes = %v", got)
		}
	})
	t.Run("orders resume after the pool was exhausted for a minute", s.exhaustedPool)
	t.Run("a hung service holds up no other order", func(t *testing.T) {
		s.Service("hung").Answer(assenttest.Silent)
		s.beside(t, "preparing", assent.Operation{Service: "hung", Payload: 1, Locks: []assent.Lock{assent.Shared("any")}})
	})
	t.Run("a hot key holds up no other order", func(t *testing.T) {
		s.Service("seats")
		key := assent.Exclusive("seat/1")
		testkit.NoError(t, s.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			testkit.NoError(t, tx.Lock(ctx, key.Of("seats")))
			s.beside(t, "active", assent.Operation{Service: "seats", Payload: 1, Locks: []assent.Lock{key}})
			return nil
		}, assent.WithTimeout(10*time.Minute), assent.WithIdleTimeout(10*time.Minute)))
	})
}

var debit = assent.Operation{Service: "bank", Payload: map[string]any{"op": "debit", "account": 1, "amount": 1}}

// place has the default idle timeout. Its timeout is longer, because a busy machine may take seconds for the first mark.
func (s *rushedShop) place(ctx context.Context, op assent.Operation) error {
	insert := func(ctx context.Context, tx *sql.Tx, _ *assent.Transaction) error {
		_, err := tx.ExecContext(ctx, insertOrder(assent.NewID()))
		return err
	}
	_, err := s.Client.ReserveFirst(ctx, assent.Submission{Operations: []assent.Operation{op}, Timeout: time.Minute},
		assent.Work("shop-db", s.db, insert))
	return err
}

func (s *rushedShop) start(ctx context.Context, n int, op assent.Operation) {
	s.outcomes = map[string]int{}
	for range n {
		s.callers.Go(func() {
			outcome := "committed"
			err := s.place(ctx, op)
			if aborted, ok := errors.AsType[*assent.AbortedError](err); ok {
				outcome = aborted.Reason
			} else if rejected, ok := errors.AsType[*assent.Error](err); ok {
				outcome = rejected.Reason
			} else if err != nil {
				outcome = err.Error()
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			s.outcomes[outcome]++
		})
	}
}

// finish waits for the orders, and checks that exactly the stored ones are paid.
func (s *rushedShop) finish(t *testing.T) map[string]int {
	s.callers.Wait()
	t.Logf("outcomes: %v", s.outcomes)
	orders, err := strconv.Atoi(s.sql(t, "guide_shop", `SELECT count(*) FROM orders`))
	testkit.NoError(t, err)
	testkit.Await(t, "the balance matches the orders", func() bool {
		return s.sql(t, "guide_bank", `SELECT balance FROM account`) == strconv.Itoa(burstBalance-orders)
	})
	return s.outcomes
}

func (s *rushedShop) exhaustedPool(t *testing.T) {
	var taken []*sql.Conn
	for range burstPool {
		conn, err := s.db.Conn(t.Context())
		testkit.NoError(t, err)
		taken = append(taken, conn)
	}
	const orders = 5000
	s.start(t.Context(), orders, debit)
	time.Sleep(time.Minute) // the outage
	for _, conn := range taken {
		testkit.NoError(t, conn.Close())
	}
	// Without the limit, every order would have expired in the first 10 s.
	if got := s.finish(t); got["NO_CONNECTION"] == 0 || got["committed"] == 0 || got["NO_CONNECTION"]+got["committed"] != orders {
		t.Errorf("outcomes = %v", got)
	}
}

// beside commits orders while more calls than the limit wait for op, in the given state.
func (s *rushedShop) beside(t *testing.T, state string, op assent.Operation) {
	ctx, cancel := context.WithCancel(t.Context())
	var stuck sync.WaitGroup
	defer stuck.Wait()
	defer cancel()
	for range 600 { // fewer than may wait for one key
		stuck.Go(func() {
			if err := s.place(ctx, op); err == nil {
				t.Error("a call that should wait has committed")
			}
		})
	}
	testkit.Await(t, "more calls than the limit have submitted", func() bool {
		time.Sleep(time.Second) // the list is costly
		return strings.Count(s.request(t, "GET", "/v1/transactions?page_size=300&state="+state), `"began_at"`) > 128
	})
	within, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	s.start(within, 200, debit)
	if got := s.finish(t); got["committed"] != 200 {
		t.Errorf("outcomes = %v", got)
	}
}
