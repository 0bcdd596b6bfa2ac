package txn

import (
	"math"
	"slices"
)

// The cluster promises to know each committed idempotency key for a period, and to reject unknown keys if it may have
// lost one. The keys are in each node's archive. The terms of the promise are replicated, so that a new node can tell
// which of the keys that it lacks matter.

const (
	// DefaultKeyPeriodMs is the period until a KEY_PERIOD record changes it.
	DefaultKeyPeriodMs = 24 * 60 * 60 * 1000
	// KeyGraceMs is how long the operator of an upgraded cluster has to make room for the keys of a whole period.
	KeyGraceMs = 7 * DefaultKeyPeriodMs
	// MaxExcused bounds KeyPromise.Excused.
	MaxExcused = 256
)

// Numbers is a run of the numbers of forgotten transactions, including both ends.
type Numbers struct{ First, Last uint64 }

var allNumbers = []Numbers{{1, math.MaxUint64}}

// KeyPromise has the terms of a shard's promise. It is zero below LevelKeyPromise. Its times are Unix ms.
type KeyPromise struct {
	PeriodMs uint64
	// ExpiredMs is the time up to which keys had expired when the period was last changed. A longer period does not
	// bring them back.
	ExpiredMs uint64
	// Excused has the forgotten transactions whose keys may be missing without stopping new keys. They precede the first
	// key, or an earlier release has deleted them, or an operator has accepted their loss. The list is never modified.
	Excused []Numbers
	// Provisional is true while Excused has all transactions from before the promise. Only a node's archive shows which of
	// those are really missing, so the leader narrows the list in a later record.
	Provisional bool
	// RestoredMs is the time of a restore whose loss of keys no operator has accepted, or 0.
	RestoredMs uint64
	// GraceEndsMs is the time until which a node without room drops old keys instead of rejecting new ones. It is 0
	// unless the cluster has used keys before the promise began.
	GraceEndsMs uint64
}

// UnlimitedExcuse returns terms on which every loss is excused.
func UnlimitedExcuse(periodMs uint64) KeyPromise {
	return KeyPromise{PeriodMs: periodMs, Excused: allNumbers, GraceEndsMs: math.MaxUint64}
}

// Excuses reports whether the keys of all transactions from first to last may be missing.
func (p KeyPromise) Excuses(first, last uint64) bool {
	return slices.ContainsFunc(p.Excused, func(n Numbers) bool { return n.First <= first && last <= n.Last })
}

// Equal reports whether two promises have the same terms.
func (p KeyPromise) Equal(q KeyPromise) bool {
	return p.PeriodMs == q.PeriodMs && p.ExpiredMs == q.ExpiredMs && slices.Equal(p.Excused, q.Excused) &&
		p.Provisional == q.Provisional && p.RestoredMs == q.RestoredMs && p.GraceEndsMs == q.GraceEndsMs
}

// upTo returns the parts of a list that end at the number last, at the latest.
func upTo(list []Numbers, last uint64) (parts []Numbers) {
	for _, n := range list {
		if n.Last = min(n.Last, last); n.First <= n.Last {
			parts = append(parts, n)
		}
	}
	return parts
}

// KeyPromise returns the terms on which the shard keeps idempotency keys.
func (s *State) KeyPromise() KeyPromise {
	p := s.keyPromise
	if !s.keysUsed && s.level >= LevelKeyPromise { // no forgotten transaction has had a key
		p.Excused = allNumbers
	}
	return p
}

// MayHaveKeysBeforePromise reports whether the shard may have an idempotency key from below LevelKeyPromise. A restore can
// have moved such a key here from another shard.
func (s *State) MayHaveKeysBeforePromise() bool {
	return s.level < LevelKeyPromise || s.keyPromise.GraceEndsMs != 0 || s.incarnation > 1
}

// noteKeyUse records that a transaction has begun with an idempotency key.
func (s *State) noteKeyUse() {
	if !s.keysUsed && s.level >= LevelKeyPromise {
		s.keyPromise.Excused = upTo(allNumbers, s.lastForgotten)
	}
	s.keysUsed = true
}

func (s *State) startKeyPromise() {
	s.keyPromise = KeyPromise{PeriodMs: DefaultKeyPeriodMs, Excused: upTo(allNumbers, s.lastForgotten)}
	if s.keysUsed {
		s.keyPromise.Provisional, s.keyPromise.GraceEndsMs = s.lastForgotten > 0, s.wallMs+KeyGraceMs
	}
}

// loseKeys records a restore. Even a shard that has never had a key may have committed one after the backup. The level
// may be raised for the reason that flagRestored gives.
func (s *State) loseKeys(restoredMs uint64) {
	s.applyLevel(LevelKeyPromise, &reader{})
	s.keyPromise.Excused, s.keyPromise.Provisional, s.keyPromise.RestoredMs = nil, false, restoredMs
}

// AppendKeyPeriod appends a KEY_PERIOD command, which changes how long idempotency keys are known.
func AppendKeyPeriod(dst []byte, periodMs uint64) []byte {
	return uv(append(dst, byte(kindKeyPeriod)), periodMs)
}

func (s *State) applyKeyPeriod(periodMs uint64) {
	if p := &s.keyPromise; periodMs != p.PeriodMs && periodMs > 0 && periodMs <= math.MaxInt64/1_000_000 { // fits a duration
		p.ExpiredMs, p.PeriodMs = max(p.ExpiredMs, msBetween(p.PeriodMs, s.wallMs)), periodMs
	}
	s.emit(Effect{Kind: EffectKeyPromise})
}

// Loss is the content of an ACCEPT_LOSS command.
type Loss struct {
	// Missing has the transactions whose keys the leader lacks, and replaces KeyPromise.Excused. A loss that was accepted
	// earlier is among them for as long as it matters.
	Missing []Numbers
	// Initial is true if the command only narrows a provisional excuse. Otherwise an operator has accepted the loss, and
	// also that of a restore.
	Initial bool
}

// AppendAcceptLoss appends an ACCEPT_LOSS command.
func AppendAcceptLoss(dst []byte, l Loss) []byte {
	return appendNumbers(flag(append(dst, byte(kindAcceptLoss)), l.Initial), l.Missing)
}

func (r *reader) loss() Loss { return Loss{Initial: r.bool(), Missing: r.numbers()} }

func (s *State) applyAcceptLoss(l Loss) {
	switch p := &s.keyPromise; {
	case !l.Initial:
		p.Excused, p.Provisional, p.RestoredMs = upTo(l.Missing, s.lastForgotten), false, 0
	case p.Provisional && len(p.Excused) > 0:
		p.Excused, p.Provisional = upTo(l.Missing, p.Excused[0].Last), false
	}
	s.emit(Effect{Kind: EffectKeyPromise})
}

func appendNumbers(dst []byte, list []Numbers) []byte {
	dst = uv(dst, uint64(len(list)))
	for _, n := range list {
		dst = uv(uv(dst, n.First), n.Last)
	}
	return dst
}

func (r *reader) numbers() (list []Numbers) {
	for range r.count(MaxExcused, "runs of missing keys") {
		list = append(list, Numbers{r.uint(), r.uint()})
	}
	return list
}

func appendKeyPromise(dst []byte, p KeyPromise) []byte {
	dst = flag(appendNumbers(uv(uv(dst, p.PeriodMs), p.ExpiredMs), p.Excused), p.Provisional)
	return uv(uv(dst, p.RestoredMs), p.GraceEndsMs)
}

func (r *reader) keyPromise() KeyPromise {
	return KeyPromise{
		PeriodMs: r.uint(), ExpiredMs: r.uint(), Excused: r.numbers(), Provisional: r.bool(), RestoredMs: r.uint(), GraceEndsMs: r.uint(),
	}
}
