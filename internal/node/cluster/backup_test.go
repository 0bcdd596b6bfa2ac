package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// collect reads a backup to its end.
func collect(ctx context.Context, b *wire.Backup) (parts [][]byte, err error) {
	for i := range b.Sizes {
		var part []byte
		if err := b.Part(ctx, uint32(i), func(piece []byte) error {
			part = append(part, piece...)
			return nil
		}); err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// backUp takes a complete backup, retrying if a change of leader interrupts it.
func (w *world) backUp(m *machine) (b *wire.Backup, parts [][]byte) {
	w.t.Helper()
	w.await("a backup by "+m.name, func() bool {
		ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
		defer cancel()
		var err error
		if b, err = m.Backup(ctx, true); err != nil {
			return false
		}
		parts, err = collect(ctx, b)
		b.Release()
		return err == nil
	})
	return b, parts
}

// leads returns each shard's leader and term. The term reveals leadership that moved away and
// back.
func (w *world) leads() string {
	w.t.Helper()
	text := ""
	for shard := range w.shards {
		m := w.leader(shard)
		text += fmt.Sprint(m.name, " in ", m.Driver.Shard(shard).Term, "; ")
	}
	return text
}

// isGone waits until the leader reports that the backup's captured state has been released.
func (w *world) isGone(b *wire.Backup) {
	w.t.Helper()
	w.await("the captured state is released", func() bool {
		ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
		defer cancel()
		_, err := collect(ctx, b)
		return code(err) == reason.NotFound // if this read succeeds, it releases the state
	})
}

// Any node can back up all shards, wherever their leaders are.
func TestAnyNodeBacksUpAllShards(t *testing.T) {
	w := newWorld(t, 3)
	w.found("n1", "n2", "n3")
	w.serve(w.members[0], "bank-a", "bank-b")
	ids := map[string]bool{}
	for i := range 6 {
		id := driver.NewID().String()
		ids[id] = true
		w.await("transfer "+id, func() bool { // leaders are still being moved
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			got, err := w.members[i%3].Submit(ctx, transfer(id, 1, 2, 1))
			return err == nil && got.State == "committed"
		})
	}
	for _, m := range w.members {
		w.await("every node's health report names the leaders", func() bool {
			for i, s := range m.Health().Shards {
				if s.Leader != w.leader(uint32(i)).name {
					return false
				}
			}
			return true
		})
		b, parts := w.backUp(m)
		found := 0
		for i, part := range parts {
			if int64(len(part)) != b.Sizes[i] {
				t.Errorf("shard %d: got %d bytes, want the announced %d", i, len(part), b.Sizes[i])
			}
			st, err := txn.Restore(uint32(i), 3, part)
			if err != nil {
				t.Fatal(err)
			}
			for id := range ids {
				if parsed, err := txnid.Parse(id); err == nil && st.Get(parsed) != nil {
					found++
				}
			}
		}
		if found != len(ids) {
			t.Errorf("by %s: %d of %d transactions", m.name, found, len(ids))
		}
		if _, err := collect(t.Context(), b); err == nil {
			t.Error("the backup could be read twice")
		}
		w.isGone(b)
	}

	// Only one backup runs at a time. One that is not read to the end is abandoned.
	w.await("a second backup under stable leaders", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		before := w.leads()
		first, err := w.members[0].Backup(ctx, true)
		if err != nil {
			return false
		}
		defer first.Release()
		again, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		second, err := w.members[1].Backup(again, true)
		if err == nil {
			second.Release()
		}
		if code(err) == reason.Overloaded {
			return true
		}
		if again.Err() != nil || w.leads() != before { // a new leader is unaware of the first backup
			return false
		}
		t.Fatalf("concurrent backup: %v", err)
		return false
	})
	w.backUp(w.members[1])
}

// A backup's captured state is lost with its leader.
func TestBackupFailsWithItsLeaderAndCanBeRetried(t *testing.T) {
	w := newWorld(t, 1)
	w.found("n1", "n2", "n3")
	dies := w.leader(0)
	asked := w.other(dies)
	var b *wire.Backup
	w.await("a backup starts", func() (ok bool) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		var err error
		b, err = asked.Backup(ctx, true)
		return err == nil
	})
	defer b.Release()
	dies.stop()
	w.await("another leader", func() bool { return asked.Health().Ready && w.leader(0) != dies })
	w.isGone(b)
	b.Release()
	w.backUp(asked)
}
