package lostcommits

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// unwatched is a coordinator whose services report no run.
type unwatched struct {
	Cluster
	services []*txn.Service

	mu     sync.Mutex
	probes map[string]int // by instance
}

func (u *unwatched) Services() []*txn.Service    { return u.services }
func (u *unwatched) Service(string) *txn.Service { return u.services[0] }

// Call hangs, which must not delay other probes.
func (u *unwatched) Call(ctx context.Context, c *rm.Call) (rm.Result, error) {
	u.mu.Lock()
	u.probes[c.Only[0]]++
	u.mu.Unlock()
	<-ctx.Done()
	return rm.Result{}, ctx.Err()
}

func TestUnwatchedInstancesAreProbedAtABoundedRate(t *testing.T) {
	for services, want := range map[int]int{1: 6, 3000: 55} {
		bubble.Test(t, func(t *testing.T) {
			u := &unwatched{probes: map[string]int{}}
			for n := range services {
				u.services = append(u.services, &txn.Service{Name: fmt.Sprint("s", n), Instances: []*txn.Service{
					{Instance: "a", CommitURL: "a", StatusURL: "a", InDoubtURL: "a"},
					{Instance: "b", InDoubtURL: "b"},
					{Instance: "without a listing", CommitURL: "c", StatusURL: "c"},
				}})
			}
			stop := make(chan struct{})
			time.AfterFunc(64900*time.Millisecond, func() { close(stop) })
			New(u, slog.New(slog.DiscardHandler)).Run(stop)
			if len(u.probes) != 2 || u.probes["a"] != want || u.probes["b"] != want {
				t.Errorf("%d services: probes = %v, want %d each for a and b", services, u.probes, want)
			}
		})
	}
}
