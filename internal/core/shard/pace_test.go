package shard

import (
	"math/rand/v2"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// route simulates the latency of replicating an entry: the network, and a follower that syncs one entry at a time.
type route struct {
	syncUs, rttUs int64
	reportedUs    int64 // what the shard is told about travelUs
}

// traffic holds the measurements of one call of route.carry.
type traffic struct {
	meanUs  int64 // from a request to its response
	entries int
}

const routeRequests = 2000

// carry sends requests of one record each, at random times that are gapUs apart on average.
func (r route) carry(t *testing.T, gapUs float64) traffic {
	d := leads(t, 1)
	d.step(&QuorumRTT{RoundTripUs: r.reportedUs})
	random := rand.New(rand.NewPCG(1, 2))
	var got traffic
	var askedUs, commitsUs []int64
	var diskFreeUs, waitedUs int64
	for answered, askUs := 0, d.nowUs; answered < routeRequests; {
		commitUs := never
		if len(commitsUs) > 0 {
			commitUs = commitsUs[0]
		}
		nextUs := min(askUs, commitUs, d.s.Ready().WakeAtUs)
		d.nowUs = max(d.nowUs, nextUs)
		switch nextUs {
		case commitUs:
			commitsUs = commitsUs[1:]
			d.apply(1)
		case askUs:
			askedUs = append(askedUs, d.nowUs)
			n := len(askedUs)
			d.step(&Rollback{Token: Token(n), ID: txnid.New(1_750_000_000_000, [10]byte{8: byte(n >> 8), 9: byte(n)})})
			askUs += int64(random.ExpFloat64() * gapUs)
			if n == routeRequests {
				askUs = never
			}
		default:
			d.step(&Tick{})
		}
		for range d.entries[len(commitsUs):] {
			diskFreeUs = max(diskFreeUs, d.nowUs) + r.syncUs
			commitsUs = append(commitsUs, diskFreeUs+r.rttUs)
			got.entries++
		}
		for _, reply := range d.replies {
			waitedUs += d.nowUs - askedUs[reply.Token-1]
			answered++
		}
		d.replies = nil
	}
	got.meanUs = waitedUs / routeRequests
	return got
}

// Each record may take at most 1.25 round trips, so that a commit, which needs two records, takes at most 2.5.
func TestRecordTakesOneRoundTripBetweenDistantNodes(t *testing.T) {
	for _, rttUs := range []int64{10_000, 30_000, 100_000, 350_000} {
		for _, perRoundTrip := range []float64{0.5, 3, 20, 50} {
			got := route{syncUs: 1000, rttUs: rttUs, reportedUs: rttUs}.carry(t, float64(rttUs)/perRoundTrip)
			if trips := float64(got.meanUs) / float64(rttUs); trips < 1 || trips > 1.25 {
				t.Errorf("%d us away, %v records per round trip: each takes %.2f round trips", rttUs, perRoundTrip, trips)
			}
		}
	}
}

func TestNearNodesGetNoMoreEntries(t *testing.T) {
	for name, near := range map[string]route{
		"a short round trip":         {syncUs: 300, rttUs: 400},
		"a disk that is much slower": {syncUs: 10_000, rttUs: 2000},
	} {
		for _, gapUs := range []float64{50, 500, 5000} {
			told := near
			told.reportedUs = near.rttUs
			if got, want := told.carry(t, gapUs).entries, near.carry(t, gapUs).entries; got > want {
				t.Errorf("%s, a record every %v us: %d entries, and %d without pacing", name, gapUs, got, want)
			}
		}
	}
}

// Entries must not queue at a distant follower faster than it syncs them.
func TestPaceFollowsASlowFollower(t *testing.T) {
	unpaced := route{syncUs: 10_000, rttUs: 30_000}
	paced := route{syncUs: 10_000, rttUs: 30_000, reportedUs: 30_000}
	if got, want := paced.carry(t, 2000).meanUs, unpaced.carry(t, 2000).meanUs; got > want {
		t.Errorf("a record takes %d us, and %d us without pacing", got, want)
	}
}

func TestOneStallDoesNotStopPacing(t *testing.T) {
	d := leads(t, 1)
	d.step(&QuorumRTT{RoundTripUs: 30_000})
	ask := func(n byte) { d.step(&Rollback{Token: Token(n), ID: txnid.New(1_750_000_000_000, [10]byte{9: n})}) }
	for n, tookUs := range []int64{31_000, 80_000} {
		ask(byte(n + 1))
		d.nowUs += tookUs
		d.apply(1)
	}
	ask(3)
	d.nowUs += 10_000
	ask(4)
	if len(d.entries) != 2 {
		t.Errorf("%d entries in flight, want 2", len(d.entries))
	}
}

func TestSilentQuorumBoundsEntriesInFlight(t *testing.T) {
	cfg := DefaultConfig()
	for name, c := range map[string]struct{ entryBytes, want int }{
		"by count": {cfg.MaxEntryBytes, cfg.MaxAppendsInFlight},
		"by bytes": {1, cfg.OverlapAppends},
	} {
		d := leads(t, 1)
		d.s.cfg.MaxEntryBytes = c.entryBytes
		d.step(&QuorumRTT{RoundTripUs: 30_000})
		d.step(&Rollback{Token: 100, ID: txnid.New(1_750_000_000_000, [10]byte{9: 100})})
		d.nowUs += 31_000
		d.apply(1)
		for n := range 2 * cfg.MaxAppendsInFlight {
			d.nowUs += 10_000
			d.step(&Rollback{Token: Token(n + 1), ID: txnid.New(1_750_000_000_000, [10]byte{9: byte(n)})})
		}
		if len(d.entries) != c.want {
			t.Errorf("%s: %d entries in flight, want %d", name, len(d.entries), c.want)
		}
		if wakeUs := d.s.Ready().WakeAtUs; wakeUs <= d.nowUs {
			t.Errorf("%s: wants a Tick at %d although it is %d", name, wakeUs, d.nowUs)
		}
	}
}
