package shard

import "github.com/assent-tx/assent/internal/core/txn"

// Replicas compare their states periodically; see package txn. Every replica passes its captures to its
// driver for hashing, and the leader writes its own hash to the log.

// Capture is the state at a point where replicas are compared.
type Capture struct {
	Index uint64
	State *txn.Capture
}

// Hashed delivers the hash of a Capture.
type Hashed struct {
	Index uint64
	Hash  [32]byte
}

func (*Hashed) event() {}

// verify proposes a comparison if at least HashCheckEntries entries were applied since the last one.
func (s *Shard) verify() {
	s.timers.verifyUs = s.now.MonoUs + s.cfg.HashCheckIntervalUs
	if s.st.Applied()-s.st.LastVerify() < s.cfg.HashCheckEntries {
		return
	}
	if command := txn.AppendVerify(nil); s.checkLevel(command) == nil {
		s.command(append(s.openEntry(), command...))
	}
}

// hashed compares a hash with the leader's or, on the leader, proposes it. A replica that has diverged steps
// down, and its next Apply returns the error.
func (s *Shard) hashed(ev *Hashed) {
	verdict, err := s.st.Hashed(ev.Index, ev.Hash)
	switch {
	case err != nil:
		s.notice(Notice{Kind: NoticeDiverged, Text: err.Error()})
		s.follow()
	case verdict == txn.VerdictEqual:
		s.notice(Notice{Kind: NoticeVerified, N: int(ev.Index)})
	case verdict == txn.VerdictUnlogged && s.leading:
		s.command(txn.AppendHash(s.openEntry(), ev.Index, ev.Hash))
	}
}
