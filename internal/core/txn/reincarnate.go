package txn

import (
	"cmp"
	"errors"
	"fmt"
)

// Reincarnation describes the changes to a shard's snapshot when its cluster is restored from a backup.
type Reincarnation struct {
	Cluster [16]byte
	// Incarnation must be greater than that of every earlier cluster with this id, because it is the most
	// significant part of fencing tokens.
	Incarnation uint32
	// ExpireMs (Unix ms) raises the watermark. An id up to that time that is not in the snapshot may have run
	// after the snapshot was taken, with either outcome. It can never begin again, and is never reported as
	// aborted.
	ExpireMs uint64
	// By and Reason go into the audit trail, which records the restore at time ExpireMs.
	By, Reason string
	// Hold keeps the restored shard from doing anything until an operator releases it.
	Hold bool
	// Reservations are the results of State.ForeignReservations for all shards of the backup.
	Reservations []Reservation
	// LockRequests are the results of State.LocalCommitRequests for all shards of the backup.
	LockRequests []LockRequest
	// UsedVersions is the union of State.UsedVersions for all shards of the backup.
	UsedVersions UsedVersions
	// Extents are the results of State.Extent for all shards of the backup.
	Extents Extents
	// OldShards, for the audit trail, is the backup's number of shards if Reshard has changed it, and otherwise 0.
	OldShards uint32
}

// lostGenerations exceeds the number of services that can be registered while a backup is taken. The shards
// of a backup are captured at different times, so other shards may know, or have retired, generations that
// the restored registry has yet to assign. The registry therefore skips this many.
const lostGenerations = 1 << 16

// Reincarnate is State.Reincarnate for a snapshot that is in memory. applied is the index of its last entry.
func Reincarnate(shard, shards uint32, snapshot []byte, c Reincarnation) (rewritten []byte, applied uint64, err error) {
	s, err := Restore(shard, shards, snapshot)
	if err != nil {
		return nil, 0, err
	}
	if err := s.Reincarnate(c); err != nil {
		return nil, 0, err
	}
	_ = s.Capture().Write(func(b []byte) error { // Write fails only if the callback does
		rewritten = append(rewritten, b...)
		return nil
	})
	return rewritten, s.applied, nil
}

// Reincarnate rewrites the state of a backup for a cluster that is restored from it. It drops the old cluster's
// members and placement, since the new cluster starts with a member of its own. Afterwards, the state may only be
// captured.
func (s *State) Reincarnate(c Reincarnation) error {
	switch {
	case !s.booted:
		return fmt.Errorf("%w: snapshot of a shard that never had a leader", ErrFormat)
	case s.cluster != c.Cluster:
		return fmt.Errorf("%w: snapshot of cluster %x, not %x", ErrFormat, s.cluster, c.Cluster)
	case s.incarnation >= c.Incarnation:
		return fmt.Errorf("%w: snapshot of incarnation %d, not older than %d", ErrFormat, s.incarnation, c.Incarnation)
	case len(c.By) > MaxNameBytes:
		return fmt.Errorf("%w: a name of %d bytes", ErrFormat, len(c.By))
	case c.ExpireMs >= 1<<48:
		return fmt.Errorf("%w: no id has the time %d", ErrFormat, c.ExpireMs)
	}
	s.effects = new([]Effect) // they are discarded: the first leader derives everything from the state
	if err := s.markRestored(c.Hold); err != nil {
		return err
	}
	s.keepExtents(c.Extents)
	s.incarnation = c.Incarnation
	s.rebuildQueues(c.Reservations)
	s.alignClaims(c.LockRequests)
	s.restartVersions(c.UsedVersions)
	if s.shard == 0 {
		s.lastGeneration += lostGenerations
	}
	if s.shard == 0 && s.level >= LevelOwners {
		detail := fmt.Sprintf("incarnation %d", c.Incarnation)
		if c.OldShards > 0 {
			detail += fmt.Sprintf(", shards from %d to %d", c.OldShards, s.shards)
		}
		s.addToTrail(Audit{Deed: DeedRestore, Detail: detail, By: c.By, Reason: c.Reason}, c.ExpireMs)
	}
	s.watermark = max(s.watermark, c.ExpireMs)
	if s.level >= LevelClocks {
		// ExpireMs may come from a clock that was ahead. Raising log time keeps new ids above W even then, and
		// log time does not remain that far ahead; see clock.go.
		s.nowMs = max(s.nowMs, s.watermark+WatermarkLagMs)
		s.join()
	}
	if s.level >= LevelHistory { // backups do not include the archive
		s.startNumbering()
	}
	if len(s.members) > 0 || len(s.placement) > 0 {
		s.members = map[string]*Member{}
		s.placement = map[uint32][]string{}
		s.membersChangedAt = s.applied
	}
	s.chargeAll()
	return s.Check()
}

// markRestored marks the transactions that the old cluster may have advanced after the backup. It raises the
// level, since earlier levels cannot store the marks. That is safe because this binary is the restored
// cluster's only member.
func (s *State) markRestored(hold bool) error {
	if Level < LevelDoubt {
		if hold {
			return errors.New("this version cannot hold a restored cluster")
		}
		return nil
	}
	s.held = hold
	s.restarting = true
	s.applyLevel(min(Level, LevelRestored), &reader{})
	for _, t := range s.txns { // order does not matter: transactions are independent
		if !t.Status.Decided() {
			s.markUndecided(t)
		}
		t.WallDelays = t.Posted()
		if t.Posted() {
			t.CommittedIn = cmp.Or(t.CommittedIn, s.incarnation)
		}
		if t.Posted() || t.Ticket != 0 && !t.Status.Decided() {
			t.PlacedIn = cmp.Or(t.PlacedIn, s.incarnation)
		}
	}
	return nil
}

// Held reports whether the shard was restored with Reincarnation.Hold and has not been released.
func (s *State) Held() bool { return s.held }

// RestartedMs returns the log time at which transactions resumed after the latest restore, or 0.
func (s *State) RestartedMs() uint64 { return s.restartedMs }

// AppendReleaseHold appends a RELEASE_HOLD command, which ends the hold.
func AppendReleaseHold(dst []byte) []byte { return append(dst, byte(kindReleaseHold)) }

func (s *State) applyReleaseHold() {
	s.held = false
	s.restartTimeouts()
	s.emit(Effect{Kind: EffectHoldReleased})
	s.breakCycles()
}

// restartTimeouts records when transactions resume after a restore: at the first LEAD, or when the hold is
// released.
func (s *State) restartTimeouts() {
	if s.restarting && !s.held {
		s.restarting = false
		s.restartedMs = s.nowMs
	}
}
