package cluster

import (
	"context"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/cluster/peer"
	"github.com/assent-tx/assent/internal/node/history"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/porttest"
)

// largeRecord is a transaction of about 256 KiB.
type largeRecord struct{}

func (largeRecord) Record(r *history.Record) {
	r.ID = txnid.New(uint64(time.Now().UnixMilli()), [10]byte{1})
	abort := &wire.Abort{Reason: reason.VotedNo, Message: strings.Repeat("x", 256<<10)}
	r.Transaction = wire.Transaction{ID: r.ID.String(), State: "aborted", Abort: abort}
}

func (largeRecord) MemoryBytes() int64 { return 256 << 10 }

func emptyHistory(t *testing.T) *history.Store {
	s := history.New(history.Config{
		Data: t.TempDir(), Shards: 1, MaxAge: time.Hour, Refills: true,
		FreeSpace: func() (uint64, error) { return 1 << 40, nil },
	})
	s.Start("c", 1)
	t.Cleanup(s.Close)
	return s
}

func TestRefillIsLimitedInRate(t *testing.T) {
	near, far := porttest.Listen(t), porttest.Listen(t)
	wanted := history.Range{First: 1, Last: 1}
	source := emptyHistory(t)
	source.Add(0, 1, uint64(time.Now().UnixMilli()), largeRecord{})
	if err := source.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	records, err := source.Read(t.Context(), 0, wanted)
	if err != nil || len(records) != 1 {
		t.Fatalf("%d records: %v", len(records), err)
	}
	bubble.Test(t, func(t *testing.T) {
		addresses := func(string) []string { return []string{far.Addr().String()} }
		cluster := func() string { return "c" }
		port := peer.New(near, peer.Config{Self: "n2@2", Cluster: cluster, Addresses: addresses})
		member := peer.New(far, peer.Config{Self: "n1@1", Cluster: cluster, Addresses: addresses})
		member.Handle(map[string]peer.Handler{recordsCall.name: func(context.Context, peer.Caller, []byte) ([]byte, error) {
			return encode(callResponse[[][]byte]{Response: records}), nil
		}})
		member.Serve()
		log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug}))
		f := &refiller{Cluster: New(Config{Port: port, Logger: log}), store: emptyHistory(t)}
		defer f.Close()

		start := time.Now()
		fetched := make(chan bool, 1)
		go func() { fetched <- f.fetch("n1@1", 0, wanted) }()
		for len(fetched) == 0 && f.store.Counts().Fetched == 0 {
			runtime.Gosched()
		}
		// The fake clock stands still while a goroutine waits for a socket.
		port.Close()
		member.Close()
		if !<-fetched {
			t.Fatal("the record was not fetched")
		}
		if got, want := time.Since(start), time.Duration(len(records[0]))*time.Second/(8<<20); got != want {
			t.Errorf("%d bytes took %v, want %v", len(records[0]), got, want)
		}
	})
}
