package driver_test

import (
	"context"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/replog"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// slowLog is a log that blocks one shard's appends while gate is locked.
type slowLog struct {
	*replog.Log
	shard uint32
	gate  sync.Mutex

	roundTrip time.Duration // the round-trip time that the slow shard's Raft group reports
}

type slowGroup struct {
	replog.Group
	log *slowLog
}

func (l *slowLog) Group(at uint32) replog.Group {
	if at != l.shard {
		return l.Log.Group(at)
	}
	return slowGroup{l.Log.Group(at), l}
}

func (g slowGroup) Propose(data []byte, done func(error)) {
	g.log.gate.Lock()
	defer g.log.gate.Unlock()
	g.Group.Propose(data, done)
}

func (g slowGroup) RoundTrip() time.Duration { return g.log.roundTrip }

func startSlow(t *testing.T, shards, slow uint32) (*system, *slowLog) {
	t.Helper()
	return startDistant(t, shards, slow, 0)
}

func startDistant(t *testing.T, shards, slow uint32, roundTrip time.Duration) (*system, *slowLog) {
	t.Helper()
	s := &system{t: t, dir: t.TempDir(), shards: shards}
	s.driver = driver.New(driver.Config{Name: "n1", Shards: shards, Shard: shard.DefaultConfig()}, queue.New(queue.Config{}, remote.New(remote.Config{})), nil)
	var machines []replog.Machine
	for i := range shards {
		machines = append(machines, s.driver.Machine(i))
	}
	log, err := replog.Open(replog.Config{Dir: s.dir, NodeID: "n1", Machines: machines, OnFatal: func(err error) { panic(err) }})
	if err != nil {
		t.Fatal(err)
	}
	s.log = log
	l := &slowLog{Log: log, shard: slow, roundTrip: roundTrip}
	if err := s.driver.Start(l); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.close)
	if err := s.driver.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return s, l
}

// short returns a context that times out after ms milliseconds.
func short(t *testing.T, ms int) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(ms)*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// The driver reports the log's round-trip time to the shard. If that time is long, the shard proposes new entries
// without waiting for the entries in flight.
func TestEntriesOverlapBetweenDistantNodes(t *testing.T) {
	s, log := startDistant(t, 1, 0, 2*time.Second)
	s.register(newFake(t, "f"), nil)
	log.gate.Lock()
	defer log.gate.Unlock()
	inFlight := regexp.MustCompile(`; ([4-9]|\d\d) appends in flight`)
	testkit.Await(s.t, "more than three entries are in flight", func() bool {
		sub := wire.Submission{ID: driver.NewID().String(), Operations: []wire.Operation{op("f", "k")}}
		_, _ = s.driver.Submit(short(t, 50), sub) // its entry cannot be applied
		return inFlight.MatchString(s.driver.DescribeHome(t.Context(), sub.ID))
	})
}

// A submission is retried while its first record is in flight and its service is being
// removed. Rejecting it would wrongly imply that it had no effect.
func TestRetryIsNotRejectedWhileItsRecordIsInFlight(t *testing.T) {
	s, log := startSlow(t, 2, 1)
	f := newFake(t, "f")
	s.register(f, nil)
	sub := wire.Submission{ID: driver.NewID().WithHome(1, 2).String(), Operations: []wire.Operation{op("f", "k")}}
	log.gate.Lock()
	_, first := s.driver.Submit(short(t, 50), sub)
	wantCode(t, first, reason.OutcomeUnknown)
	_, _ = s.driver.DeleteService(short(t, 50), "f")
	_, again := s.driver.Submit(short(t, 500), sub)
	log.gate.Unlock()
	testkit.Await(s.t, "it is over", func() bool {
		r, err := s.driver.Transaction(t.Context(), sub.ID)
		return err == nil && (r.State == "committed" || r.State == "aborted")
	})
	wantCode(t, again, reason.OutcomeUnknown)
}

// A retried step must not be reported as rejected while the record of its first attempt is in flight.
func TestStepRetryIsNotRejectedWhileItsRecordIsInFlight(t *testing.T) {
	s, log := startSlow(t, 2, 1)
	f := newFake(t, "f")
	s.register(f, nil)
	tx := s.begin(wire.BeginRequest{ID: driver.NewID().WithHome(1, 2).String()})
	step := wire.Step{Number: 1, Operations: []wire.StepOperation{{Operation: op("f", "k")}}}
	log.gate.Lock()
	_, first := s.driver.Enlist(short(t, 50), tx.ID, step)
	wantCode(t, first, reason.OutcomeUnknown)
	_, _ = s.driver.DeleteService(short(t, 50), "f")
	_, again := s.driver.Enlist(short(t, 500), tx.ID, step)
	log.gate.Unlock()
	wantCode(t, again, reason.OutcomeUnknown)
	testkit.Await(s.t, "the step is taken", func() bool {
		r, err := s.driver.Commit(t.Context(), tx.ID, wire.WaitCompleted)
		return err == nil && r.State == "committed" && f.count("commit") == 1
	})
}
