package flow

const (
	// Messages are behind once their calls have been waiting for turns, without a break, for longestBurstUs. That lets a
	// burst be validated. For as long again after a skipped validation, lagRelapseUs is enough, or the deliveries
	// would fall far behind again and again. See TestFloodOfValidationsStopsNeitherCommitsNorDeliveries and
	// TestDeliveriesKeepUpWithValidatedMessages.
	longestBurstUs, lagRelapseUs = 20_000_000, 3_000_000
	// A message needs a turn for its validation and one for its delivery.
	turnsPerMessage = 2
	// maxExcess lets a dozen validations arrive at once beside a backlog that shrinks.
	// See TestShrinkingOutboxSkipsNoValidation.
	maxExcess = 12 * turnsPerMessage
)

// MessageLag decides when a node skips a service's validations, because its declared rate does not cover both them and
// the deliveries. The zero value is ready for use.
type MessageLag struct {
	waiting                 bool
	sinceUs, relapseUntilUs int64
	// excess is the turns that recent messages need, less the recent deliveries. While it stays low, the backlog is an old
	// one that shrinks despite the validations.
	excess int
}

// Observe must be called whenever turns have been offered. spareTurn is true if no call could take a turn, so that the
// rate is not what delays the calls.
func (m *MessageLag) Observe(nowUs int64, calls WaitingCalls, spareTurn bool) {
	if !m.waiting {
		m.sinceUs = nowUs
	}
	m.waiting = !spareTurn && (calls.has(Delivery) || calls.has(Validation))
}

// Sent counts a call that has got a turn.
func (m *MessageLag) Sent(c *Call) {
	if c.Delivers {
		m.excess = max(m.excess-1, 0)
	}
}

// AdmitValidation counts a new validation, and reports whether it may wait for a turn.
func (m *MessageLag) AdmitValidation(nowUs int64) bool {
	m.excess = min(m.excess+turnsPerMessage, 2*maxExcess)
	limitUs := int64(longestBurstUs)
	if nowUs < m.relapseUntilUs {
		limitUs = lagRelapseUs
	}
	if !m.waiting || nowUs-m.sinceUs < limitUs || m.excess <= maxExcess {
		return true
	}
	m.relapseUntilUs = nowUs + longestBurstUs
	return false
}
