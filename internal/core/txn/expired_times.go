package txn

import "slices"

// ExpiredTimes is an immutable copy of the id timestamps that a shard has expired, for readers outside the shard's loop.
type ExpiredTimes struct {
	watermark uint64
	spans     []span
}

// ExpiredTimes returns the expired timestamps. It returns previous, which may be nil, if that copy is still current.
func (s *State) ExpiredTimes(previous *ExpiredTimes) *ExpiredTimes {
	if previous != nil && previous.watermark == s.watermark && slices.Equal(previous.spans, s.expiredAbove) {
		return previous
	}
	return &ExpiredTimes{watermark: s.watermark, spans: slices.Clone(s.expiredAbove)}
}

// RemainingMs returns how long a clock that reads wallMs will keep producing expired ids. It is 0 if its ids are valid now.
func (e *ExpiredTimes) RemainingMs(wallMs uint64) uint64 {
	if wallMs <= e.watermark {
		return e.watermark + 1 - wallMs
	}
	for _, p := range e.spans {
		if p.from <= wallMs && wallMs <= p.to {
			return p.to + 1 - wallMs
		}
	}
	return 0
}
