package txn

// The participants of a grown cluster keep one watermark, which is the lowest of all shards. A shard raises its own only
// by forgetting transactions, so a quiet shard would hold back every participant's clean-up. Each shard therefore follows
// the highest watermark of any shard, through Forget.WatermarkMs.
//
// That expires no id earlier than the single shard would have, which had all the transactions and so forgot each one at
// least as soon. Following a clock instead would reject slow clients even while the whole cluster is idle.

// WatermarkAfterFollowing returns this shard's watermark after it has followed another shard's watermark, targetMs, at the
// given wall time. It stops short of the target if new ids would expire, because the other shard's clock may be wrong.
func (s *State) WatermarkAfterFollowing(targetMs, wallMs uint64) uint64 {
	if !s.grown {
		return s.watermark
	}
	idsUseLogTime := wallMs <= s.watermark
	if !idsUseLogTime || !mayExpire(targetMs, wallMs, s.LogMsAt(wallMs)) {
		targetMs = min(targetMs, msBetween(WatermarkLagMs, wallMs))
	}
	return max(s.watermark, targetMs)
}

func (s *State) followWatermark(targetMs uint64) {
	ms := s.WatermarkAfterFollowing(min(targetMs, s.nowMs), s.wallMs)
	if ms == s.watermark {
		return
	}
	for len(s.expiredAbove) > 0 && s.expiredAbove[0].from <= ms+1 {
		ms = max(ms, s.expiredAbove[0].to)
		s.expiredAbove = s.expiredAbove[1:]
	}
	s.watermark = ms
}
