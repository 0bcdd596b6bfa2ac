package shard

import (
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// A level is a version of the log's records and rules; see package txn. A command that needs a higher level than the
// log has reached is rejected or omitted, because a member that does not support the command would have to halt.

// levels is the leader's knowledge of the levels that members support.
type levels struct {
	// known is the highest level that every member supports, capped at this binary's. It is 0 unless the
	// replica leads or is about to, and never decreases during a leadership.
	known uint32
	// proposed is the highest level that this leadership has proposed.
	proposed uint32
}

// raiseLevel records that every member supports the given level. If the log's level is lower, it proposes to raise it.
func (s *Shard) raiseLevel(level uint32) {
	if s.levels.known == 0 {
		return
	}
	s.levels.known = max(s.levels.known, min(level, txn.Level))
	if s.leading && s.levels.known > max(s.st.Level(), s.levels.proposed) {
		s.levels.proposed = s.levels.known
		s.command(txn.AppendLevel(s.openEntry(), s.levels.known))
	}
}

// checkLevel returns an error if a command needs a higher level than the log has reached.
func (s *Shard) checkLevel(command []byte) *reason.Error {
	needs := txn.CommandLevel(command)
	if needs <= s.st.Level() {
		return nil
	}
	return UpgradePending(needs, s.st.Level())
}

// UpgradePending returns the error for a request that needs a higher level than the log has.
func UpgradePending(needs, has uint32) *reason.Error {
	err := reason.New(reason.UpgradePending, "upgrade every node of the cluster, then try again",
		"the request needs log level %d, but the log stays at level %d until every node is upgraded", needs, has)
	err.RetryAfterMs = 1000
	return err
}

// assertTailLevel panics if a command that is about to be proposed has a field above the log's level. Once in the
// log, that command would halt every replica, and again at every restart.
func (s *Shard) assertTailLevel(command []byte) {
	if level := s.st.Level(); level < txn.Level && txn.TailLevel(command) > level {
		panic("shard: a command has a field above the log's level")
	}
}
