package txn

import "fmt"

// Levels version the log. The level recorded in the log determines which records may be written and how they
// are applied. Old records thus keep their meaning, and two versions can run side by side, since the log
// reaches a level only when every member has announced support for it. A replica halts on a record of a level
// that the log has not reached or that this binary does not know. The snapshot, and therefore the state hash,
// uses the format of the log's level. The meaning of a level never changes.
const (
	levelWoundWait = 1 // wound-wait, and locks that span shards

	// LevelSpread adds messages between shards.
	LevelSpread  = levelWoundWait
	levelMembers = 2 // members and placement; replicas compare their states

	// LevelIdentity adds the identity of a service's data to its registration.
	LevelIdentity = 3
	// LevelSteps makes the digest of a step independent of the order of its locks.
	LevelSteps = 3

	// LevelRevoke makes an ABORT revoke a one-phase transaction that holds its locks. Below this level, such an
	// ABORT is ignored.
	LevelRevoke = LevelIdentity

	// LevelReplicas records the desired number of voters per shard in the log.
	LevelReplicas = 4
	// LevelUpdates makes an update lock also block later readers of the keys below it.
	LevelUpdates = 4

	// LevelClocks separates wall time from log time, to tolerate wrong clocks (see clock.go and forget.go). It
	// also bounds the state that is kept for removed services.
	LevelClocks = LevelReplicas

	// LevelSettle lets an operator settle a branch, and keeps payloads after the decision; see settle.go.
	LevelSettle = 5

	// LevelActions adds actions, which are operations that are not prepared; see action.go.
	LevelActions = 6

	// LevelOwners adds transaction owners and the audit trail; see owner.go and audit.go.
	LevelOwners = 7

	// LevelDoubt adds doubted, unsent and masked actions (doubt.go), the strict order of actions
	// (branch_order.go), retryable aborts, restored transactions and the pause (reincarnate.go), and the
	// registration fields of service_record.go.
	LevelDoubt = 8

	// LevelOrder adds order keys (order_queue.go) and the validation of after-commit actions.
	LevelOrder = 9
	// LevelInstances adds instances of services (instance.go) and declared operations (declaration.go).
	LevelInstances = LevelOrder

	// LevelHistory adds labels and keys to transactions, and numbers the forgotten ones; see history.go.
	LevelHistory = 10
	// LevelOwnBranches adds own branches, and the vote and batch URLs of a registration.
	LevelOwnBranches = LevelHistory

	// LevelRestored treats the outcome of a transaction that was undecided in a backup as unknown; see restored.go.
	LevelRestored = 11
	// LevelUndeclared also retires the empty declaration of a service; see declaration.go.
	LevelUndeclared = LevelRestored
	// LevelCommute adds the lock mode C, and records the operations that have such a lock.
	LevelCommute = LevelRestored
	// LevelOutbox allows messages in a one-phase transaction (one_phase.go) and locks in one with a check. It also
	// adds the broker of a service (broker.go).
	LevelOutbox = LevelRestored
	// LevelIdempotency adds idempotency keys; see idempotency.go.
	LevelIdempotency = LevelRestored

	// LevelTags adds tagged fields to records; see tail.go.
	LevelTags = 12
	// LevelLostCommits adds the verified run and the lost commits of a service; see lost_commits.go.
	LevelLostCommits = LevelTags
	// LevelLocalCommit adds transactions that a local commit decides; see local_commit.go.
	LevelLocalCommit = LevelTags

	// LevelRefusalCodes adds the code of a service's refusal to an abort.
	LevelRefusalCodes = 13
	// LevelZones adds the zone of a member.
	LevelZones = LevelRefusalCodes
	// LevelInstanceTraits adds the zone of an instance, and whether it has its own watermark; see instance_traits.go.
	LevelInstanceTraits = LevelRefusalCodes

	// LevelRefusalPositions adds the position of the refused operation to an abort.
	LevelRefusalPositions = 14
	// LevelBackupExtents adds where a restored backup ended, and the local commits that it lacks; see backup_extent.go.
	LevelBackupExtents = LevelRefusalPositions

	// LevelWoundKeys makes wounds independent of when a replica has loaded a snapshot. That concerns the key that a wound names
	// (State.WoundOf), and the conflicts that arise during a pause (applyEndPause).
	LevelWoundKeys = 15
	// LevelGuessedLocks adds the lock mode XGuessed to snapshots; see reconcile_locks.go.
	LevelGuessedLocks = LevelWoundKeys
	// LevelEarlyAcks ignores every ACK that precedes its transaction's decision.
	LevelEarlyAcks = LevelWoundKeys
	// LevelSettledRevocations never reports the abort of a settled one-phase transaction as retryable.
	LevelSettledRevocations = LevelWoundKeys
	// LevelResponseRules adds the rules by which an instance's responses count as a success; see response_rules.go.
	LevelResponseRules = LevelWoundKeys

	levelTop = LevelWoundKeys // the highest in this source; a binary may support less, see Level
)

// needs returns the lowest level at which a kind of record may be written.
func (k kind) needs() uint32 {
	switch {
	case k >= kindCompared:
		return LevelLostCommits
	case k >= kindBeginCommuting:
		return LevelCommute
	case k >= kindLabeled:
		return LevelHistory
	case k >= kindBeginExtended:
		return LevelOrder
	case k >= kindPutExtended:
		return LevelDoubt
	case k >= kindOwned:
		return LevelOwners
	case k >= kindBeginActions:
		return LevelActions
	case k >= kindSettle:
		return LevelSettle
	case k >= kindReplicas:
		return LevelReplicas
	case k >= kindPutIdentified:
		return LevelIdentity
	case k >= kindPutMember:
		return levelMembers
	case k >= kindLevel:
		return levelWoundWait
	}
	return 0
}

// CommandLevel returns the level that the log must have reached before an encoded command may be written.
func CommandLevel(command []byte) uint32 {
	if len(command) == 0 {
		return 0
	}
	return max(kind(command[0]&^tailBit).needs(), TailLevel(command))
}

// known fails the reader if this binary does not know the record's kind, or the log has not reached its level.
func (s *State) known(k kind, r *reader) bool {
	switch needs := k.needs(); {
	case k < kindBoot || k > lastKind || needs > Level:
		r.fail(fmt.Sprintf("record kind %d, written by a newer version", k))
		return false
	case needs > levelWoundWait && needs > s.level: // the kinds up to level 1 may precede the first LEVEL record
		r.fail(fmt.Sprintf("record kind %d of level %d in a log of level %d", k, needs, s.level))
		return false
	}
	return true
}

func (s *State) applyLevel(level uint32, r *reader) {
	if level > Level {
		r.fail(fmt.Sprintf("level %d, this binary knows %d", level, Level))
		return
	}
	if level <= s.level {
		return
	}
	if s.level < LevelHistory && level >= LevelHistory {
		s.startNumbering()
	}
	undeclared := s.level < LevelUndeclared && level >= LevelUndeclared
	s.level = level
	if undeclared {
		s.startRetiringUndeclared()
	}
	if level >= levelWoundWait {
		s.locks.WoundWait()
	}
	if level >= LevelClocks {
		s.nowMs = max(s.nowMs, s.watermark+WatermarkLagMs) // a restore may have raised W
		for name := range s.served {                       // order does not matter: services are independent
			s.retire(name)
		}
	}
	s.emit(Effect{Kind: EffectLevel})
	s.breakCycles() // apply the new rules to transactions that are already waiting
}
