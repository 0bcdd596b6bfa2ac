package salvage

import (
	"errors"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

func TestElect(t *testing.T) {
	of := func(voters ...string) func(member string, term, lastTerm, lastIndex uint64) Replica {
		return func(member string, term, lastTerm, lastIndex uint64) Replica {
			return Replica{Member: member, Term: term, LastTerm: lastTerm, LastIndex: lastIndex, Voters: voters, VotersIndex: 5}
		}
	}
	one, three, five := of("a"), of("a", "b", "c"), of("a", "b", "c", "d", "e")
	for name, c := range map[string]struct {
		replicas  []Replica
		elected   int
		committed uint64
	}{
		"a sole voter":                   {[]Replica{one("a", 3, 2, 9)}, 0, 9},
		"the learner of a sole voter":    {[]Replica{one("b", 2, 2, 9)}, 0, 0},
		"a minority":                     {[]Replica{five("a", 2, 2, 8), five("b", 2, 2, 9)}, 1, 0},
		"a later term beats a long log":  {[]Replica{three("a", 3, 2, 20), three("b", 3, 3, 9)}, 1, 0},
		"a quorum":                       {[]Replica{three("a", 2, 2, 9), three("b", 2, 2, 7)}, 0, 7},
		"a quorum only in a later term":  {[]Replica{three("a", 4, 2, 9), three("b", 4, 2, 9)}, 0, 0},
		"a quorum only with a learner":   {[]Replica{three("a", 2, 2, 9), three("x", 2, 2, 9)}, 0, 0},
		"a quorum before its membership": {[]Replica{three("a", 2, 2, 9), three("b", 2, 2, 4)}, 0, 0},
	} {
		if elected, committed := Elect(c.replicas); elected != c.elected || committed != c.committed {
			t.Errorf("%s: replica %d, committed up to %d; want %d and %d", name, elected, committed, c.elected, c.committed)
		}
	}
}

const startMs = 1_750_000_000_000

// logOf returns a log of term 1 that starts with a LEAD, and has one entry for each command.
func logOf(commands ...[]byte) (entries []txn.LogEntry) {
	lead := txn.AppendLevel(txn.AppendLead(txn.AppendBoot(nil, txn.Boot{Incarnation: 1, Shards: 1}), txn.Lead{Node: "a"}), txn.Level)
	for i, command := range slices.Concat([][]byte{lead}, commands) {
		data := append(make([]byte, txn.HeaderBytes), command...)
		txn.PutHeader(data, 1, startMs+uint64(i))
		entries = append(entries, txn.LogEntry{Index: uint64(i + 1), Term: 1, Data: data})
	}
	return entries
}

func empty() (*txn.State, error) { return txn.New(0, 1), nil }

func TestSplitEndsAtTheLastEntryThatALeaderHasApplied(t *testing.T) {
	id := txnid.New(startMs, [10]byte{9: 1})
	beginWith := func(act *txn.Action) []byte {
		return txn.AppendBegin(nil, &txn.Begin{ID: id, TimeoutMs: 1000, Branches: []txn.BeginBranch{
			{Service: "bank", Generation: 1, Ops: [][]byte{[]byte("1")}, Action: act},
		}})
	}
	begin, saga := beginWith(nil), beginWith(&txn.Action{Name: "charge", Kind: txn.Undoable})
	message := beginWith(&txn.Action{Name: "send", Kind: txn.Retriable})
	commit := txn.AppendCommit(nil, txn.Commit{ID: id, Enlisted: 1, Yes: []uint32{0}})
	abort := txn.AppendAbort(nil, txn.AbortCmd{ID: id, Reason: reason.Timeout})
	ack, acted := txn.AppendAck(nil, txn.Ack{ID: id, Status: txn.BranchDone}), txn.AppendActed(nil, &txn.Acted{ID: id})
	for name, c := range map[string]struct {
		log          []txn.LogEntry
		quorum, want uint64
	}{
		"only a LEAD":              {logOf(), 0, 0},
		"a begin":                  {logOf(begin), 0, 1},
		"a commit":                 {logOf(begin, commit), 0, 2},
		"a commit with its begin":  {logOf(slices.Concat(message, commit)), 0, 1},
		"a commit at a quorum":     {logOf(begin, commit), 3, 3},
		"an abort":                 {logOf(begin, abort), 0, 1},
		"an acknowledgement":       {logOf(begin, commit, ack), 0, 3},
		"an operator's settlement": {logOf(begin, abort, txn.AppendSettle(nil, txn.SettleCmd{ID: id})), 0, 1},
		"an action's response":     {logOf(saga, acted), 0, 2},
		"a delivery":               {logOf(message, commit, acted), 0, 3},
	} {
		s, err := Split(empty, c.log, c.quorum)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if s.State.Applied() != c.want || len(s.Tail) != len(c.log)-int(c.want) || s.LastMs != startMs+uint64(len(c.log)-1) {
			t.Errorf("%s: committed up to %d, %d in the tail, ends at %d; want %d", name, s.State.Applied(), len(s.Tail), s.LastMs, c.want)
		}
	}
}

func TestSplitReportsADivergedReplicaAndKeepsItsLog(t *testing.T) {
	log := logOf(txn.AppendVerify(nil), txn.AppendHash(nil, 2, [32]byte{1}), txn.AppendVerify(nil))
	s, err := Split(empty, log, uint64(len(log)))
	if err != nil {
		t.Fatal(err)
	}
	if !errors.Is(s.Diverged, txn.ErrDiverged) || s.State.Applied() != uint64(len(log)) {
		t.Errorf("got %v after entry %d, want ErrDiverged after the whole log", s.Diverged, s.State.Applied())
	}
}
