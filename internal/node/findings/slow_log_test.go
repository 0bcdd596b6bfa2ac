package findings

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// setLogWrites gives v a number of writes, of which slow take latency, and the others a millisecond.
func setLogWrites(v *wire.Vitals, writes, slow int, latency time.Duration) {
	v.LogWrites, v.SlowLogWrites, v.LogLatency = writes, slow, latency
	v.LogWriteTime = time.Duration(slow)*latency + time.Duration(writes-slow)*time.Millisecond
}

func reportsSlowLog(writes, slow int, latency time.Duration) bool {
	var v wire.Vitals
	setLogWrites(&v, writes, slow, latency)
	return len(new(Snapshot).logSlow(&v)) > 0
}

// A client pauses between its requests, and waits for the leader's write and then for a follower's. So a slower disk
// completes fewer writes.
func TestSlowerLogIsReportedToo(t *testing.T) {
	for _, pause := range []time.Duration{0, 300 * time.Millisecond, 550 * time.Millisecond, 2 * time.Second} {
		for _, slowEvery := range []int{1, 3, 20} {
			reported := false
			for latency := 110 * time.Millisecond; latency < 10*time.Second; latency += latency / 10 {
				writes := int(wire.RecentWindow / (pause + 2*latency/time.Duration(slowEvery)))
				now := reportsSlowLog(writes, writes/slowEvery, latency)
				if !now && (reported || latency > time.Second) {
					t.Errorf("pauses of %v, one write in %d is slow: no finding at %v", pause, slowEvery, latency)
					break
				}
				reported = now
			}
		}
	}
}

func TestOneSlowWriteOnAQuietNodeIsNoFinding(t *testing.T) {
	for writes := 1; writes < minWrites; writes++ {
		if reportsSlowLog(writes, 1, time.Second) {
			t.Errorf("one slow write among %d is reported", writes)
		}
	}
}

func TestAdviceForSlowDisks(t *testing.T) {
	const drain, salvage, disks = "assent cluster drain", "salvage", "An election waits"
	fast := func(w *world) { setLogWrites(&w.vitals[2], 500, 0, time.Millisecond) }
	noLeader := func(w *world) { w.cluster.Shards[0].Leader = "" }
	down := func(w *world, i int) {
		w.cluster.Members[i].State = wire.MemberDown
		w.vitals[i] = wire.Vitals{Member: w.vitals[i].Member, Name: w.vitals[i].Name}
	}
	for _, c := range []struct {
		name, want string
		change     func(*world)
	}{
		{"all are slow", "", func(*world) {}},
		{"one is fast", drain, fast},
		{"one is slow but quiet", "", func(w *world) { setLogWrites(&w.vitals[2], 5, 5, 450*time.Millisecond) }},
		{"one is down", "", func(w *world) { down(w, 2) }},
		{"the fast one has no vote", "", func(w *world) { fast(w); w.cluster.Shards[0].Voters = w.cluster.Shards[0].Voters[:2] }},
		{"an election", disks, noLeader},
		{"an election after a crash", disks, func(w *world) { noLeader(w); down(w, 0) }},
		{"no quorum", salvage, func(w *world) { noLeader(w); down(w, 0); down(w, 1) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := calm()
				for i := range w.vitals {
					setLogWrites(&w.vitals[i], 120, 120, 450*time.Millisecond)
				}
				c.change(w)
				text := fmt.Sprint(NewCache(w).Get().Findings)
				for _, advice := range []string{drain, salvage, disks} {
					if got := strings.Contains(text, advice); got != (advice == c.want) {
						t.Errorf("advises %q: %t\n%s", advice, got, text)
					}
				}
			})
		})
	}
}
