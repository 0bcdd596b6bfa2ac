package txn

import (
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/internal/fault/mutant"
)

// Replicas compare their states. Equal logs must produce equal states, and a replica that has diverged
// (through a bug in Apply, a faulty snapshot or a memory error) must stop.
//
//	VERIFY applied --> every replica captures its state at this point in the log,
//	                   hashes it outside its loop, and passes the result to Hashed
//	HASH {point, leader's hash} applied --> a replica whose own hash differs halts
//
// The hash covers the snapshot's bytes, which contain the whole replicated state in a fixed order, in the
// format of the log's level. Apply only captures the state, which snapshots also do, and more often. The rest
// of the work, more than half of the cost (BenchmarkCapture), blocks nothing. A hash maintained incrementally
// by Apply would slow every transaction, and would cover only the changes that Apply knows of: it would miss
// a faulty snapshot or silent corruption.
//
// Points and hashes are not replicated state. A replica skips a comparison if it was restored from a snapshot
// taken after the point, or stops or reaches a later point before it has hashed it. The leader's hash is
// authoritative. Two hashes cannot show which state is correct, and what matters is that the two states
// do not both continue.

// ErrDiverged is wrapped by the error of a replica whose state differs from the leader's.
var ErrDiverged = errors.New("the state of this replica differs from the leader's")

// maxPoints is the number of points that are remembered. Hashes arrive long before that many accumulate.
const maxPoints = 8

// A point is a log index at which states are compared.
type point struct {
	index       uint64
	own, logged *[32]byte // nil until known
}

// LastVerify returns the index of the last VERIFY that this replica applied, or 0 if there is none.
func (s *State) LastVerify() uint64 {
	if n := len(s.points); n > 0 {
		return s.points[n-1].index
	}
	return 0
}

func (s *State) point(index uint64) *point {
	for i := range s.points {
		if s.points[i].index == index {
			return &s.points[i]
		}
	}
	return nil
}

func (s *State) applyVerify() {
	if s.LastVerify() == s.applied {
		return // one VERIFY per entry is enough
	}
	if len(s.points) >= maxPoints {
		s.points = append(s.points[:0], s.points[1:]...)
	}
	s.points = append(s.points, point{index: s.applied})
	s.emit(Effect{Kind: EffectVerify, Index: s.applied, Capture: s.Capture()})
}

func (s *State) applyHash(index uint64, sum [32]byte) error {
	p := s.point(index)
	if p == nil || p.logged != nil { // restored from a later snapshot, or a second leader logged the hash again
		return nil
	}
	p.logged = &sum
	if p.own == nil {
		return nil
	}
	if err := s.compare(p); err != nil {
		return err
	}
	s.emit(Effect{Kind: EffectVerified, Index: index})
	return nil
}

// Verdict is the result of a comparison at the time when a replica has computed its own hash.
type Verdict uint8

// The possible verdicts.
const (
	VerdictNone     Verdict = iota // the point is no longer remembered, or was already hashed
	VerdictUnlogged                // no leader has logged a hash yet
	VerdictEqual                   // this state matches the leader's
)

// Hashed reports this replica's hash of an EffectVerify's capture. An error wraps ErrDiverged, and every later
// call to Apply returns it.
func (s *State) Hashed(index uint64, sum [32]byte) (Verdict, error) {
	p := s.point(index)
	switch {
	case p == nil || p.own != nil:
		return VerdictNone, nil
	case p.logged == nil:
		p.own = &sum
		return VerdictUnlogged, nil
	}
	p.own = &sum
	return VerdictEqual, s.compare(p)
}

func (s *State) compare(p *point) error {
	if *p.own == *p.logged {
		return nil
	}
	if mutant.On("divergence-ignored") {
		return nil
	}
	s.diverged = fmt.Errorf("%w: at entry %d its hash is %x, and the leader logged %x", ErrDiverged, p.index, *p.own, *p.logged)
	return s.diverged
}

// Hash returns the SHA-256 of the snapshot. It is equal on all replicas at the same index.
func (c *Capture) Hash() [32]byte {
	h := sha256.New()
	_ = c.Write(func(b []byte) error {
		h.Write(b)
		return nil
	})
	var sum [32]byte
	copy(sum[:], h.Sum(nil))
	return sum
}

// AppendVerify appends a VERIFY command, at which all replicas hash their state.
func AppendVerify(dst []byte) []byte { return append(dst, byte(kindVerify)) }

// AppendHash appends a HASH command with the leader's hash for the VERIFY at the given index.
func AppendHash(dst []byte, index uint64, sum [32]byte) []byte {
	return append(uv(append(dst, byte(kindHash)), index), sum[:]...)
}
