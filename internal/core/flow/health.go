package flow

const (
	// OutageUs is how long calls must fail before their receiver counts as down. A restart is shorter.
	OutageUs = 5_000_000
	// Probes are as far apart as the failures have lasted, within these limits.
	minProbeUs, maxProbeUs = 250_000, 8_000_000
)

// Health records whether something that Assent calls is failing: a service, one of its instances, or one kind of call.
// The zero value is healthy.
type Health struct {
	// RespondedUs is the time of the latest definite response, or 0 if there was none.
	RespondedUs int64
	// Failures is the number of calls that have failed since then. FailingUs is when the first of them failed, or 0.
	Failures  int
	FailingUs int64
	// FailedUs is when the latest call failed, even if a response has followed. LastError is its error until then.
	FailedUs  int64
	LastError string

	probeUs int64
}

// Responded records a definite response, which ends an outage.
func (h *Health) Responded(nowUs int64) { *h = Health{RespondedUs: nowUs, FailedUs: h.FailedUs} }

// Failed records a call that got no usable response.
func (h *Health) Failed(nowUs int64, why string) {
	h.Failures++
	if h.Failures == 1 {
		h.FailingUs = max(nowUs, 1)
	}
	h.FailedUs = nowUs
	h.LastError = why
}

// Failing reports whether the latest call failed.
func (h *Health) Failing() bool { return h.Failures > 0 }

// FailingForUs returns the time from the first of the current failures to the latest. Time without calls proves nothing.
func (h *Health) FailingForUs() int64 {
	if !h.Failing() {
		return 0
	}
	return max(h.FailedUs-h.FailingUs, 0)
}

// Down reports whether all calls have failed for longer than a restart takes.
func (h *Health) Down() bool { return h.FailingForUs() >= OutageUs }

// DownSince is like Down, but also counts the time since the latest failure. That is right while a response is awaited.
func (h *Health) DownSince(nowUs int64) bool { return h.Failing() && nowUs-h.FailingUs >= OutageUs }

// Avoid keeps calls away until a time, when the next one finds out whether the receiver is back. A response ends that.
func (h *Health) Avoid(untilUs int64) { h.probeUs = untilUs }

// Probe keeps calls away for a time that grows with the outage, while one call finds out whether it is over.
func (h *Health) Probe(nowUs int64) {
	h.Avoid(nowUs + min(max(h.FailingForUs(), minProbeUs), maxProbeUs))
}

// Avoided reports whether calls should still keep away.
func (h *Health) Avoided(nowUs int64) bool { return nowUs < h.probeUs }
