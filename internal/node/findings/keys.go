package findings

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const keysNotAffected = "Replays of known keys, and transactions without a key, run normally."

// KeysKeptFor returns the period for which the cluster keeps idempotency keys. It is 0 if no node has any.
func (s *Snapshot) KeysKeptFor() (shortest time.Duration) {
	for i := range s.Vitals {
		if a := s.Vitals[i].History; a != nil && a.KeysInUse && a.Keys.Period > 0 {
			shortest = min(cmp.Or(shortest, a.Keys.Period), a.Keys.Period)
		}
	}
	return shortest
}

// keysLost reports a loss of keys once for the cluster, because one command ends it on all nodes.
func (s *Snapshot) keysLost() []Finding {
	var until time.Time
	severity := Notice // the cluster may never get a key
	for i := range s.Vitals {
		a := s.Vitals[i].History
		if a == nil || a.Keys.RejectedUntil.IsZero() {
			continue
		}
		until = slices.MaxFunc([]time.Time{until, a.Keys.RejectedUntil}, time.Time.Compare)
		if a.KeysInUse {
			severity = Critical
		}
	}
	if until.IsZero() {
		return nil
	}
	return []Finding{{
		Kind: KeysLost, Severity: severity,
		Cause:       "Idempotency keys may have been lost, in a restore or with a part of the history",
		Affected:    []Affected{{Text: "Requests with an unknown idempotency key get HISTORY_INCOMPLETE: they may have run before."}},
		NotAffected: keysNotAffected,
		Outlook:     "This clears at " + until.UTC().Format(time.RFC3339) + ", when the lost keys would have expired.",
		Remedies: []Remedy{{
			Case:    "No client will retry earlier work, or your databases reject duplicates",
			Advice:  "Accept the loss. A request that repeats a lost key then runs again.",
			Command: "assent history accept-loss",
			Action:  AcceptLoss,
		}},
	}}
}

// keysOutgrow reports a node that has no room for the keys of a period, or that would use more than half of its room.
func keysOutgrow(v *wire.Vitals) []Finding {
	k := &v.History.Keys
	f := Finding{
		Kind: KeysFull, Severity: Critical, Subject: v.Name, NotAffected: keysNotAffected, Outlook: needsOperator,
		Remedies: []Remedy{
			{
				Case:   "The node can get more " + cmp.Or(k.Full, k.Limit),
				Advice: "A million keys need 37 MB of disk space, and 8 to 16 MB of --memory-limit.",
			},
			{
				Case: "Clients stop retrying sooner",
				Advice: "Lower --key-period on every node, and restart them. " +
					"That frees room after a 24th of the new period, or an hour at most.",
			},
		},
	}
	switch {
	case k.Full != "":
		f.Cause = fmt.Sprintf("Node %s has no %s for more idempotency keys", v.Name, k.Full)
		f.Affected = []Affected{{Text: "While it leads, or no quorum has room, requests with a new idempotency key get HISTORY_INCOMPLETE."}}
		f.Outlook = "This clears once the node has room, or older keys expire."
		if !k.ExpiryResumes.IsZero() {
			f.Outlook += " The node deletes no keys before " + k.ExpiryResumes.UTC().Format(time.RFC3339) +
				", because it distrusts its clock after a start or a jump."
		}
	case k.Dropped:
		f.Cause = fmt.Sprintf("Node %s has dropped idempotency keys of the last %s for lack of room", v.Name, FormatDuration(k.Period))
		f.Affected = []Affected{{Text: "While it leads, a request that repeats a dropped key runs again."}}
		f.NotAffected = "Newer keys are known, and no id runs twice."
	case 2*k.Expected > k.Capacity:
		f.Kind, f.Severity = KeysOutgrow, Warning
		f.Cause = fmt.Sprintf("Node %s has %s for %d idempotency keys, and gets %d in %s at the present rate",
			v.Name, k.Limit, k.Capacity, k.Expected, FormatDuration(k.Period))
		f.Affected = []Affected{{Text: "Once it is full, requests with a new idempotency key can get HISTORY_INCOMPLETE."}}
		f.NotAffected = "All requests run normally until then."
	default:
		return nil
	}
	if !k.GraceEnds.IsZero() {
		f.Affected = append(f.Affected, Affected{
			Text: "Until " + k.GraceEnds.UTC().Format(time.RFC3339) + ", a full node drops its oldest keys. After that, it rejects new ones.",
		})
	}
	return []Finding{f}
}
