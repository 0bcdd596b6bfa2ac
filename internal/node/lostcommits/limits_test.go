package lostcommits

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// movedServices is a coordinator whose services have all moved to another server. Their comparisons never end.
type movedServices struct {
	Cluster
	byName              map[string]*txn.Service
	checks, comparisons atomic.Int32
}

func (m *movedServices) Services() []*txn.Service { return slices.Collect(maps.Values(m.byName)) }

func (m *movedServices) Service(name string) *txn.Service { return m.byName[name] }

func (*movedServices) Shards() uint32 { return 1 }

func (*movedServices) LabelShards() uint32 { return 1 }

func (*movedServices) Record(context.Context, *txn.Compared) error { return nil }

func (*movedServices) HorizonAt(context.Context, uint32) (Horizon, error) { return Horizon{}, nil }

func (m *movedServices) Call(context.Context, *rm.Call) (rm.Result, error) {
	m.checks.Add(1)
	return rm.Result{Kind: rm.Known, Evidence: &evidence.Report{Run: "new"}}, nil
}

func (m *movedServices) SearchAt(ctx context.Context, _ uint32, _ wire.SearchQuery) (wire.SearchPart, error) {
	m.comparisons.Add(1)
	<-ctx.Done()
	return wire.SearchPart{}, ctx.Err()
}

func TestChecksAndComparisonsAreLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := &movedServices{byName: map[string]*txn.Service{}}
		for i := range 200 {
			name := strconv.Itoa(i)
			m.byName[name] = &txn.Service{
				Name: name, Generation: uint64(i + 1), StatusURL: "http://db.test", Verification: txn.Verification{Run: "old"},
			}
		}
		stop := make(chan struct{})
		defer close(stop)
		go New(m, slog.New(slog.DiscardHandler)).Run(stop)
		time.Sleep(time.Second)
		synctest.Wait()
		if got := m.checks.Load(); got != 64 {
			t.Errorf("%d checks began in a second, want 64", got)
		}
		if got := m.comparisons.Load(); got != 4 {
			t.Errorf("%d comparisons are running, want 4", got)
		}
	})
}
