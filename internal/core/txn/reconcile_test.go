package txn

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// salvaged restores a backup of the logs, in which shard 0 has a tail with one entry for each command.
func salvaged(t *testing.T, logs []*clocked, tail ...[]byte) []*State {
	t.Helper()
	states, tails := backedUp(t, logs), make([][]LogEntry, len(logs))
	for i, command := range tail {
		tails[0] = append(tails[0], LogEntry{Index: logs[0].index + 1 + uint64(i), Term: 1, Data: entryOf(command)})
	}
	if err := Reconcile(states, tails); err != nil {
		t.Fatal(err)
	}
	return restoredFrom(t, states, RestoreOptions{Cluster: [16]byte{7}, Incarnation: 2, ExpireMs: epochMs + 3_600_000, Pause: true})
}

func TestTailDecidesNothing(t *testing.T) {
	id := testID(1)
	begin := func(words string, actions ...*Action) *Begin {
		b := beginOf(id, strings.Fields(words))
		for i, a := range actions {
			b.Branches[len(b.Branches)-len(actions)+i].Action = a
		}
		return b
	}
	message, undoable := &Action{Name: "send", Kind: Retriable}, &Action{Name: "charge", Kind: Undoable}
	local := begin("a db", &Action{Name: "check", Kind: Check})
	local.LocalIdleMs = 1000
	two, onePhase := AppendBegin(nil, begin("a b")), AppendBegin(nil, begin("a mail one-phase", message))
	saga, mail := AppendBegin(nil, begin("card", undoable)), AppendBegin(nil, begin("mail", message))
	commit := func(branches ...uint32) []byte {
		return AppendCommit(nil, Commit{ID: id, Enlisted: uint32(len(branches)), Yes: branches})
	}
	abort := AppendAbort(nil, AbortCmd{ID: id, Reason: reason.Timeout, Detail: refusal.Detail{Code: "late"}})
	ack := func(branch uint32, f BranchStatus) []byte {
		return AppendAck(nil, Ack{ID: id, Branch: branch, Status: f})
	}
	acted, settle := AppendActed(nil, &Acted{ID: id}), AppendSettle(nil, SettleCmd{ID: id})
	list := func(commands ...[]byte) [][]byte { return commands }

	for name, c := range map[string]struct {
		committed, tail [][]byte
		want            string
	}{
		"a commit":                 {list(two), list(commit(0, 1)), "preparing restored open open"},
		"an abort":                 {list(two), list(abort), "preparing restored open open"},
		"a whole transaction":      {nil, list(two, commit(0, 1)), "preparing restored open open"},
		"an abort of a new id":     {nil, list(abort), "expired"},
		"a commit in one phase":    {list(onePhase), list(commit(0, 1)), "preparing restored open open"},
		"a revocation":             {list(onePhase), list(abort), "preparing restored open open"},
		"a deciding settlement":    {list(onePhase, abort), list(settle), "preparing restored open open"},
		"a message":                {list(mail), list(commit(0)), "preparing restored open"},
		"a seal":                   {list(AppendOpen(nil, &Open{ID: id, TimeoutMs: 1, IdleMs: 1})), list(AppendSeal(nil, id)), "active restored"},
		"a result that aborts":     {list(saga), list(slices.Concat(abort, acted)), "preparing restored open unanswered"},
		"a refusal after an abort": {list(saga, abort), list(AppendActed(nil, &Acted{ID: id, Refused: true})), "aborting finishing unanswered"},
		"an undelivered action":    {list(saga, abort), list(ack(0, BranchNeverContacted)), "aborting finishing unanswered"},
		"a local commit": {
			list(AppendBegin(nil, local)), list(AppendReady(nil, id, nil), AppendChecked(nil, id, LocalCommitted)), "preparing restored open open",
		},

		"acknowledgements":  {list(two, commit(0, 1)), list(ack(0, BranchDone), ack(1, BranchDone)), "committed done done"},
		"a delivery":        {list(mail, commit(0)), list(acted), "committed done"},
		"a dropped message": {list(mail, commit(0)), list(settle), "committed dropped"},
		"forgetting":        {list(mail, commit(0), acted), list(AppendForget(nil, Forget{Count: 9})), "committed done"},
	} {
		t.Run(name, func(t *testing.T) {
			logs := bootedShards(t, 1)
			logs[0].apply(epochMs+2000, c.committed...)
			s := salvaged(t, logs, c.tail...)[0]
			got := "expired"
			if !s.Expired(id) {
				got = outline(s.Get(id))
			}
			if got != c.want {
				t.Errorf("the transaction is %q, want %q", got, c.want)
			}
		})
	}
}

func outline(t *Txn) string {
	text := t.Status.String()
	if t.Restored {
		text += " restored"
	}
	for i := range t.Branches {
		text += " " + t.Branches[i].Status.String()
		if a := t.Branches[i].Action; a != nil && a.Unanswered() {
			text += " unanswered"
		}
	}
	return text
}

func exclusive(keys ...string) (needs []lock.Need) {
	for _, key := range keys {
		needs = append(needs, lock.Need{Key: key, Mode: lock.X})
	}
	return lock.Normalize(needs)
}

// prepareWithLocksAt makes transaction n Preparing at its home shard. The home records that the given shard has granted
// the keys, with token as its grant counter.
func prepareWithLocksAt(home *clocked, n int, shard uint32, token uint64, keys ...string) txnid.ID {
	b := beginOf(testID(n).WithHome(home.s.shard, home.s.shards), []string{"a"})
	b.Foreign = []LockPart{{Shard: shard, Needs: exclusive(keys...)}}
	home.apply(epochMs, AppendBegin(nil, b), AppendLocked(nil, Locked{ID: b.ID, Shard: shard, Request: 1, Token: token}))
	return b.ID
}

func TestLocksAreRebuiltFromTheHomes(t *testing.T) {
	logs := bootedShards(t, 3)
	// The log of shard 2, the lock shard, ends earliest. It still shows own as the holder of a/1, and shard 0 still
	// shows earlier as the holder of a/2. Shard 1 shows that both keys were then granted to later.
	own, unknown := beginOf(testID(1).WithHome(2, 3), []string{"a", "X", "a/1"}), testID(2).WithHome(0, 3)
	logs[2].apply(epochMs, AppendBegin(nil, own), AppendClaim(nil, &ClaimCmd{ID: unknown, Request: 1, Whole: true, Needs: exclusive("a/3")}))
	earlier := prepareWithLocksAt(logs[0], 3, 2, 10, "a/2")
	later := prepareWithLocksAt(logs[1], 4, 2, 20, "a/1", "a/2")
	// A transaction that begins in the uncommitted tail of a log must wait for the locks in the rebuilt table.
	holder := prepareWithLocksAt(logs[1], 5, 0, 30, "a/4")
	waiter := beginOf(testID(6).WithHome(0, 3), []string{"a", "X", "a/4"})

	states := salvaged(t, logs, AppendBegin(nil, waiter))
	for id, want := range map[txnid.ID][]string{later: {"a/1", "a/2"}, earlier: nil, own.ID: nil, unknown: nil} {
		if got := states[2].HeldKeys(id, "", 9); !slices.Equal(got, want) {
			t.Errorf("%s holds %q, want %q", short(id.String()), got, want)
		}
	}
	if _, behind, _ := states[0].Waiting(waiter.ID, 9); !slices.Equal(behind, []txnid.ID{holder}) {
		t.Errorf("the transaction of the tail waits for %v, want %v", behind, holder)
	}
}

func TestHomeThatOmitsKeysLocksTheirService(t *testing.T) {
	var keys []string
	for i := range MaxKeyBytes {
		keys = append(keys, fmt.Sprint("a/", i))
	}
	logs := bootedShards(t, 2)
	batch := prepareWithLocksAt(logs[0], 1, 1, 20, keys...)
	if got := salvaged(t, logs)[1].HeldKeys(batch, "", 9); !slices.Equal(got, []string{"a"}) {
		t.Errorf("it holds %q, want the whole service", got)
	}

	other := prepareWithLocksAt(logs[0], 2, 1, 10, "a/other")
	if s := salvaged(t, logs)[1]; !s.HoldsLock(batch, "a") || !s.HoldsLock(other, "a/other") {
		t.Errorf("the batch must hold the service, and the other transaction must keep its key:\n%s", s)
	}
}

func TestMessageOfATailQueuesBehindCommittedOnes(t *testing.T) {
	logs := bootedShards(t, 2)
	first := testID(1).WithHome(1, 2)
	logs[1].apply(epochMs,
		AppendBegin(nil, &Begin{ID: first, TimeoutMs: 1000, Branches: []BeginBranch{publish(localKey)}}),
		AppendTicket(nil, first, 5*MaxShards), AppendCommit(nil, Commit{ID: first, Enlisted: 1, Yes: []uint32{0}}))
	second := beginOf(testID(2).WithHome(0, 2), []string{"a", "one-phase"}) // one-phase, so its BEGIN also assigns its ticket
	second.Branches = append(second.Branches, publish(localKey))

	s := salvaged(t, logs, AppendBegin(nil, second))[0]
	if head := s.OrderHead("bus/" + localKey); head == nil || head.ID != first || s.QueuedAt("bus") != 1 {
		t.Errorf("the head is %v with %d behind it, want %s with 1", head, s.QueuedAt("bus"), first)
	}
}

func TestShardsFollowARegistryThatEndsEarlier(t *testing.T) {
	logs := bootedShards(t, 2)
	for _, name := range []string{"drained", "replaced"} {
		logs[0].apply(epochMs, AppendPutService(nil, &Service{Name: name, PrepareURL: "http://s/p"}))
	}
	logs[1].apply(epochMs, AppendDrainHere(nil, "drained", 1),
		AppendBegin(nil, beginOf(testID(1).WithHome(1, 2), []string{"replaced=3", "new=70000"})))

	states := salvaged(t, logs)
	for _, v := range states[0].Services() {
		if why := states[1].BranchRejection(v.Name, v.Generation); why != "" {
			t.Errorf("shard 1 rejects %s with %s", v.Name, why)
		}
	}
	if got := Unregistered(states); !slices.Equal(got, []string{"new"}) {
		t.Errorf("unregistered services: %q", got)
	}
	if got := states[0].lastGeneration; got < 70000 {
		t.Errorf("the registry continues after generation %d, below one that is in use", got)
	}
}
