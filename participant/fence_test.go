package participant_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/participant"
)

// memoryStore is a FenceStore for tests that run in a synctest bubble.
type memoryStore struct {
	identity, cluster, incarnation string
	forgotten                      chan string
	failures                       int // calls of Forget that have yet to fail
}

func (s *memoryStore) InitIdentity(_ context.Context, proposed string) (string, error) {
	s.identity = cmp.Or(s.identity, proposed)
	return s.identity, nil
}

func (s *memoryStore) BindCluster(_ context.Context, cluster string) (string, error) {
	s.cluster = cmp.Or(s.cluster, cluster)
	return s.cluster, nil
}

func (s *memoryStore) RaiseIncarnation(_ context.Context, _, incarnation string) (string, error) {
	s.incarnation = max(s.incarnation, incarnation)
	return s.incarnation, nil
}

func (s *memoryStore) Forget(_ context.Context, _ participant.Shard, below string) error {
	if s.failures--; s.failures >= 0 {
		return errors.New("unavailable")
	}
	s.forgotten <- below
	return nil
}

func TestFenceRejectsStaleCallsAndTracksWatermarks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const old, watermark = "01a20000-0000-7000-8000-000000000001", "01a30000-0000-7000-8000-000000000000"
		own, other := strings.Repeat("a", 32), strings.Repeat("b", 32)
		store := &memoryStore{forgotten: make(chan string, 10), failures: 2}
		open := func() *participant.Fence {
			f, err := participant.NewFence(t.Context(), store, participant.FenceConfig{Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(f.Close)
			return f
		}
		first, second := open(), open()
		if first.Identity() == "" || first.Identity() != second.Identity() {
			t.Fatalf("identities %q and %q", first.Identity(), second.Identity())
		}
		if err := first.Check(t.Context(), &participant.Call{Cluster: own, Token: "00000002-1", Identity: first.Identity()}); err != nil {
			t.Fatal(err)
		}
		late := &participant.Call{Transaction: old, Shards: 2}
		for _, c := range []struct {
			call participant.Call
			want error
		}{
			{participant.Call{Cluster: own, Identity: "other"}, participant.ErrIdentity},
			{participant.Call{Cluster: other}, participant.ErrCluster},
			{participant.Call{}, participant.ErrCluster},
			{participant.Call{Cluster: own, Token: "00000001-9"}, participant.ErrStale},
		} {
			c.call.Shards, c.call.ForgottenBelow = 2, watermark
			if err := second.Check(t.Context(), &c.call); !errors.Is(err, c.want) || second.Forgotten(late) {
				t.Errorf("%+v: %v, want %v; its watermark applies: %t", c.call, err, c.want, second.Forgotten(late))
			}
		}
		store.cluster = other // rebound
		if err := second.Check(t.Context(), &participant.Call{Cluster: other, Shards: 2, ForgottenBelow: watermark}); err != nil {
			t.Fatal(err)
		}
		if otherShard := (&participant.Call{Transaction: old, Shard: 1, Shards: 2}); !second.Forgotten(late) || second.Forgotten(otherShard) {
			t.Error("the watermark must apply to its own shard, and only to that")
		}
		if got := <-store.forgotten; got != watermark {
			t.Errorf("Forget got %s", got)
		}
		time.Sleep(time.Minute)
		if len(store.forgotten) > 0 {
			t.Error("Forget was repeated after it succeeded")
		}
		if !late.HomeShard().Contains(old) || (participant.Shard{Index: 1, Count: 2}).Contains(old) || (participant.Shard{}).Contains(old) {
			t.Error("only the home shard contains a transaction")
		}
	})
}
