package flow

import "github.com/assent-tx/assent/internal/protocol/failure"

const (
	// OutageUs is how long calls must keep failing before their receiver counts as down. An ordinary restart of the
	// receiver takes less time, and so does not count. See TestFailFastGivesUpOnAVoterThatIsDown.
	OutageUs = 5_000_000
	// The interval between probes of a failing receiver equals the length of the outage so far, clamped to this range.
	// Without the minimum, every call would try a failed instance first. See TestCallsAreSpreadOverHealthyInstances and
	// TestProbesAreAtMostEightSecondsApart.
	minProbeUs, maxProbeUs = 250_000, 8_000_000
)

// Health records whether something that Assent calls is failing: a service, one of its instances, or one kind of call.
// The zero value is healthy.
type Health struct {
	// RespondedUs is the time of the latest definite response, or 0 if there was none.
	RespondedUs int64
	// Failures is the number of calls that have failed since the latest definite response. FailingUs is when the first
	// of those calls failed, or 0.
	Failures  int
	FailingUs int64
	// FailedUs is the time of the latest failure, and LastError is its error. A definite response clears LastError, but
	// not FailedUs.
	FailedUs  int64
	LastError string
	LastCause failure.Cause

	probeUs int64
}

// Responded records a definite response, which ends an outage.
func (h *Health) Responded(nowUs int64) { *h = Health{RespondedUs: nowUs, FailedUs: h.FailedUs} }

// Failed records a call that got no usable response.
func (h *Health) Failed(nowUs int64, cause failure.Cause, why string) {
	h.Failures++
	if h.Failures == 1 {
		h.FailingUs = max(nowUs, 1)
	}
	h.FailedUs = nowUs
	h.LastCause, h.LastError = cause, why
}

// Failing reports whether the latest call failed.
func (h *Health) Failing() bool { return h.Failures > 0 }

// FailingForUs returns the time from the first to the latest of the current consecutive failures. The time since the
// latest failure does not count, because the receiver may have recovered while it received no calls.
func (h *Health) FailingForUs() int64 {
	if !h.Failing() {
		return 0
	}
	return max(h.FailedUs-h.FailingUs, 0)
}

// Down reports whether all calls have been failing for at least OutageUs.
func (h *Health) Down() bool { return h.FailingForUs() >= OutageUs }

// DownSince is like Down, but also counts the time since the latest failure. Use DownSince only while a response is
// outstanding, since only then does silence mean that the outage continues.
func (h *Health) DownSince(nowUs int64) bool { return h.Failing() && nowUs-h.FailingUs >= OutageUs }

// Avoid makes Avoided return true until untilUs, or until the receiver responds. The first call after untilUs tests
// whether the receiver has recovered.
func (h *Health) Avoid(untilUs int64) { h.probeUs = untilUs }

// Probe calls Avoid for an interval that grows with the outage. Other calls thus stay away from the receiver while a
// single call tests whether it has recovered.
func (h *Health) Probe(nowUs int64) {
	h.Avoid(nowUs + min(max(h.FailingForUs(), minProbeUs), maxProbeUs))
}

// Avoided reports whether calls should still stay away from the receiver, after Avoid or Probe.
func (h *Health) Avoided(nowUs int64) bool { return nowUs < h.probeUs }
