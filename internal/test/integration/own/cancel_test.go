//go:build integration

package own

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
)

// canceledAtEveryStep cancels an order before and after each request that the shop or the stock service sends to the
// coordinator, and then repeats it with the same key.
func (s *system) canceledAtEveryStep(t *testing.T) {
	const requests = 5 // begin, the own branch, the join, the payment and the commit
	payments := s.Service("payments")
	for point := range int32(2 * requests) {
		order := fmt.Sprint("canceled", point)
		patience, giveUp := context.WithTimeout(t.Context(), 2*time.Minute)
		first, cancel := context.WithCancel(patience)
		client := s.clientWith(t, cancelingAt(point, cancel)) //nolint:bodyclose // it returns a function, not a response
		stock := httptest.NewServer(reserveHandler(client, s.stock.DB))
		var id string
		place := func(ctx context.Context) error {
			return client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
				id = tx.ID()
				if err := tx.Own(ctx, s.shop, statements(insertOrder(order)), assent.Exclusive("orders/"+order)); err != nil {
					return err
				}
				if err := reserve(ctx, tx, stock.URL, order); err != nil {
					return err
				}
				return tx.Defer(ctx, "payments", order)
			}, append(noTimeouts, assent.WithIdempotencyKey(order))...)
		}
		if err := place(first); !errors.Is(err, context.Canceled) {
			t.Errorf("point %d: got %v, want the cancellation", point, err)
		}
		if err := place(patience); err != nil && !errors.As(err, new(*assent.ReplayedError)) {
			t.Errorf("point %d: the retry failed: %v", point, err)
		}
		giveUp()
		stock.Close()
		s.wantRows(t, id, order, 1, 1)
		if paid := payments.Committed(int(point) + 1); len(paid) != int(point)+1 || paid[point].Transaction != id {
			t.Fatalf("point %d: want one payment for each order, got %+v", point, paid)
		}
	}
}

// cancelingAt calls cancel at one point. Each request has two: before it is sent, and before its response arrives.
func cancelingAt(point int32, cancel func()) func(*http.Request, roundTripper) (*http.Response, error) {
	var sent atomic.Int32
	return func(r *http.Request, send roundTripper) (*http.Response, error) {
		if r.Method != http.MethodPost || strings.HasSuffix(r.URL.Path, "/heartbeat") {
			return send(r)
		}
		if sent.Add(1)-1 != point/2 {
			return send(r.WithContext(context.WithoutCancel(r.Context()))) // a busy machine must not cut off the cleanup
		}
		if point%2 == 1 {
			if resp, err := send(r); err == nil {
				resp.Body.Close()
			}
		}
		cancel()
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
}
