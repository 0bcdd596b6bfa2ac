package txn

import (
	"bytes"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// What a growth does with each field of State. CheckSplit verifies these decisions.
var (
	copiedFields = strings.Fields(`applied term nowMs wallMs level booted cluster incarnation restarting restartedMs grants
		watermark expiredAbove numberedFromMs keysUsed`)
	shardZeroFields = strings.Fields(`backupExtents lastForgotten services lastGeneration members placement replicas
		membersChangedAt trail`)
	// These fields follow the transactions to their homes, or have a rule of their own.
	dividedFields = strings.Fields(`shard shards grown cut txns hazards done sagas deferred outbox locks claims order
		serviceEntries retiredGenerations keyPromise`)
	// Loading a seed rebuilds these fields, and State.Check verifies them.
	derivedFields = strings.Fields(`live liveHeap growingHeap checkedHeap keyHolders withSettledBranch allMessages undoBytes
		keyOwners allUndoBytes keptPayloadBytes actionCache memory unshared`)
	// The replica of shard 0 keeps these fields, which no snapshot has.
	localFields = strings.Fields(`points diverged registryVersion changedServices seeds`)
	// These fields are unset at a growth, or have no meaning between entries.
	unusedFields = strings.Fields(`paused salvaging pendingGrow woken effects`)
)

// A field that the split ignores is silently lost. A field that names a shard, or depends on their number, becomes wrong.
func TestGrowthDecidesOnEveryField(t *testing.T) {
	for typ, decided := range map[reflect.Type][]string{
		reflect.TypeFor[State](): slices.Concat(copiedFields, shardZeroFields, dividedFields, derivedFields, localFields, unusedFields),
		// Only Foreign changes. A Ticket keeps the number of the shard that issued it, which keeps it unique.
		reflect.TypeFor[Txn](): strings.Fields(`ID Owner IdempotencyKey Labels Keys KeysOmitted KeepsResults Results keyReleased
			keyFromHeader Digest NeverBegun Status
			OnePhase TimeoutMs TraceParent Branches tally firstByService byOrderKey
			Token BeganMs GrantedMs DecidedMs EndedMs endedLogMs beganAheadMs decidedAheadMs
			Abort Revoked Resolution Voted Validated Ticket StrictOrder UndecidedInBackup Restored WallDelays PlacedIn CommittedIn
			AgeMs hasClaim Foreign Local Interactive IdleMs Steps StepPending stepBytes charge`),
		// The split builds the values of these types.
		reflect.TypeFor[Foreign]():     strings.Fields(`Shard Request Granted Needs Keys Services`),
		reflect.TypeFor[Claim]():       strings.Fields(`ID AgeMs Request OneShot Granted Token YieldRequested Releasing chargedBytes`),
		reflect.TypeFor[QueuePlace]():  strings.Fields(`ID Ticket Keys left`),
		reflect.TypeFor[orderQueues](): strings.Fields(`lastTicket places byKey backlogs`),
	} {
		fields := reflect.VisibleFields(typ)
		for _, f := range fields {
			if !slices.Contains(decided, f.Name) {
				t.Errorf("%s.%s: decide in grow_split.go what a growth does with this field, and then list it here", typ.Name(), f.Name)
			}
		}
		if len(decided) > len(fields) {
			t.Errorf("%s has %d fields, but %d are listed", typ.Name(), len(fields), len(decided))
		}
	}
}

func fieldOf(s *State, name string) any {
	f := reflect.ValueOf(s).Elem().FieldByName(name)
	return reflect.NewAt(f.Type(), f.Addr().UnsafePointer()).Elem().Interface()
}

func loaded(t testing.TB, c *Capture, shards uint32) *State {
	t.Helper()
	s, err := RestoreFrom(c.shard, shards, c.source())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// CheckSplit splits s, and compares each seed with s. It notes in used which inherited fields had a value to lose.
func CheckSplit(t *testing.T, s *State, shards uint32, used map[string]bool) {
	old, empty := loaded(t, s.Capture(), 1), New(0, 1)
	if got, want := old.GrowthCopyBytes(shards), s.GrowthCopyBytes(shards); got != want {
		t.Fatalf("the copies need %d bytes after a restart, and %d before", got, want)
	}
	twins := old.split(shards, s.term)
	for shard, seed := range s.split(shards, s.term) {
		part := loaded(t, seed, shards)
		shared, err := seed.State()
		if err != nil || shared.Hash() != part.Hash() || shared.Memory() != part.Memory() || twins[shard].Hash() != part.Hash() {
			t.Fatalf("shard %d depends on how it was loaded: %v", shard, err)
		}
		for _, name := range slices.Concat(copiedFields, shardZeroFields) {
			want := fieldOf(old, name)
			used[name] = used[name] || !reflect.DeepEqual(want, fieldOf(empty, name))
			if shard > 0 && slices.Contains(shardZeroFields, name) {
				want = fieldOf(empty, name)
			}
			if got := fieldOf(part, name); !reflect.DeepEqual(got, want) {
				t.Fatalf("shard %d: %s = %v, want %v", shard, name, got, want)
			}
		}
		checkMovedTransactions(t, old, part, used)
		checkCopiedLocks(t, old, part)
		checkMovedQueues(t, old, part)
		checkAdmittedServices(t, old, part)
	}
	if s.Hash() != old.Hash() {
		t.Fatal("the split changed the old state")
	}
}

func listsOf(s *State) map[string][]*Txn {
	c := s.Capture()
	return map[string][]*Txn{
		"txns": byID(slices.Collect(maps.Values(s.txns))).sorted(), "hazards": c.hazards, "done": c.done, "sagas": c.sagas,
		"deferred": c.deferred[0].sorted(), "deferred by log time": c.deferred[1].sorted(), "outbox": byID(c.outbox).sorted(),
	}
}

func checkMovedTransactions(t *testing.T, old, part *State, used map[string]bool) {
	unchanged := func(got, want *Txn) bool {
		moved := *got
		moved.Foreign, moved.charge = nil, want.charge
		return reflect.DeepEqual(&moved, want)
	}
	got := listsOf(part)
	for name, all := range listsOf(old) {
		want := slices.DeleteFunc(all, func(x *Txn) bool { return x.ID.Shard(part.shards) != part.shard })
		used[name] = used[name] || part.shard > 0 && len(want) > 0
		if !slices.EqualFunc(got[name], want, unchanged) {
			t.Fatalf("the list %q differs:\n%s\nfrom:\n%s", name, part, old)
		}
	}
}

func checkCopiedLocks(t *testing.T, old, part *State) {
	if !bytes.Equal(part.locks.AppendSnapshot(nil), old.locks.AppendSnapshot(nil)) {
		t.Fatalf("the locks differ:\n%s\nfrom:\n%s", part, old)
	}
	for _, id := range part.LiveIDs() {
		x := part.Get(id)
		if x.hasClaim && (len(x.Foreign) != int(part.shards)-1 || x.foreignGranted() != old.locks.Granted(id)) {
			t.Fatalf("%s does not know its locks at all other shards:\n%s", id, part)
		}
	}
	if w, found := part.locks.NextWound(func(id txnid.ID) bool { return part.claims[id] != nil && part.canYield(id) }); found {
		t.Fatalf("%s blocks the older %s, and is not asked to yield:\n%s", w.For, w.Owner, part)
	}
}

func checkMovedQueues(t *testing.T, old, part *State) {
	if part.order.lastTicket != old.order.lastTicket {
		t.Fatalf("last ticket %d, want %d", part.order.lastTicket, old.order.lastTicket)
	}
	for key, want := range old.order.byKey {
		if OrderShard(key, part.shards) != part.shard {
			want = nil
		}
		if !slices.EqualFunc(part.order.byKey[key], want, func(a, b *QueuePlace) bool { return a.ID == b.ID && a.Ticket == b.Ticket }) {
			t.Fatalf("the queue %q differs:\n%s\nfrom:\n%s", key, part, old)
		}
	}
}

func checkAdmittedServices(t *testing.T, old, part *State) {
	for name, v := range old.serviceEntries {
		for _, version := range []uint64{0, v.version, math.MaxUint64} {
			if got, want := part.admitsVersion(name, v.generation, version), old.admitsVersion(name, v.generation, version); got != want {
				t.Fatalf("shard %d responds %q to version %d of %s, want %q", part.shard, got, version, name, want)
			}
		}
	}
}
