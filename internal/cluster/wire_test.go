package cluster

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/driver"
	"github.com/assent-tx/assent/internal/lock"
	"github.com/assent-tx/assent/internal/replog"
	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/test/wiretest"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/wire"
)

// executed adds what goes to and fro for a call that is served by do.
func executed[Q, A any](messages map[string]any, call string, do func(context.Context, *driver.Node, Q) (A, error)) {
	messages[call+".request"] = wiretest.Fill[callRequest[Q]]()
	messages[call+".answer"] = wiretest.Fill[callResponse[A]]()
}

// wireMessages are all messages between nodes, by call.
func wireMessages() map[string]any {
	c := &Cluster{}
	m := map[string]any{
		"status.request": wiretest.Fill[status](), "status.answer": wiretest.Fill[status](),
		"relay.request": wiretest.Fill[relayed](), // its answer is that of the call within
		"hello.answer":  wiretest.Fill[helloResponse](),
		"join.request":  wiretest.Fill[txn.Member](), "join.answer": wiretest.Fill[callResponse[Founding]](),
		"testify.request": wiretest.Fill[replog.Testimony](), "testify.answer": wiretest.Fill[replog.Testimony](),

		// What a node keeps of it for its next start.
		"file.announced": wiretest.Fill[announcement](), "file.members": wiretest.Fill[[]*txn.Member](), "file.notes": wiretest.Fill[notes](),
	}
	executed(m, "submit", doSubmit)
	executed(m, "transaction", doTransaction)
	executed(m, "rollback", doRollback)
	executed(m, "resolve", doResolve)
	executed(m, "settle", doSettle)
	executed(m, "retry-branch", doRetryBranch)
	executed(m, "release", doRelease)
	executed(m, "held", doHeld)
	executed(m, "wake", doWake)
	executed(m, "vitals", c.doVitals)
	executed(m, "begin", doBegin)
	executed(m, "enlist", doEnlist)
	executed(m, "commit", doCommit)
	executed(m, "heartbeat", doHeartbeat)
	executed(m, "put-service", doPutService)
	executed(m, "delete-service", doDeleteService)
	executed(m, "registrations", doRegistrations)
	executed(m, "services", doServices)
	executed(m, "transactions", doTransactions)
	executed(m, "locks", doLocks)
	executed(m, "deadlocks", doDeadlocks)
	executed(m, "open", doOpen)
	executed(m, "audit", doAudit)
	executed(m, "transferred", doTransferred)
	executed(m, "backup", c.doBackup)
	executed(m, "put-member", c.doPutMember)
	executed(m, "treat-member", c.doSetMemberFlags)
	executed(m, "drop-member", c.doDropMember)
	executed(m, "change", c.doChange)
	executed(m, "place", c.doPlace)
	executed(m, "set-replicas", c.doSetReplicas)
	executed(m, "admit", c.doAdmit)
	executed(m, "end-orphan", doEndOrphan)
	executed(m, "sweep", doSweep)

	// Who asks without Health is answered with numbers.
	m["open.health.answer"] = m["open.answer"]
	numbers := wiretest.Fill[callResponse[[]int]]()
	m["open.answer"] = callResponse[[]wire.Use]{Error: numbers.Error, Answer: openAt{}.forCaller([]wire.Use{{Open: numbers.Answer[0], Health: wire.ServiceHealth{Failures: 1}}})}

	for kind := shard.MessageAsk; kind.Valid(); kind++ {
		message := wiretest.Fill[shard.Message]()
		message.Kind = kind
		m["messages.request."+strings.ReplaceAll(kind.String(), " ", "-")] = []*shard.Message{&message}
	}

	// What numbers in messages stand for.
	m["numbers"] = map[string]map[string]int{
		"wait": {"default": int(wire.WaitDefault), "decided": int(wire.WaitDecided), "completed": int(wire.WaitCompleted), "none": int(wire.WaitNone)},
		"lock": {"exclusive": int(wire.Exclusive), "shared": int(wire.Shared), "update": int(wire.Update)},
		"need": {
			"IS": int(lock.IS), "IX": int(lock.IX), "S": int(lock.S), "SIX": int(lock.SIX), "X": int(lock.X), "U": int(lock.UBefore),
			"U from LevelUpdates on": int(lock.U), "UIX": int(lock.UIX),
		},
	}
	return m
}

// TestWire pins every message between nodes.
func TestWire(t *testing.T) { wiretest.Check(t, wireMessages()) }

// TestWireIsWhole: no call is answered whose messages are not pinned.
func TestWireIsWhole(t *testing.T) {
	pinned := map[string]bool{}
	for name := range wireMessages() {
		call, _, _ := strings.Cut(name, ".")
		pinned[call] = true
	}
	for _, call := range []string{"submit", "begin", "enlist", "resolve", "settle", "put-service", "transactions"} {
		pinned[call+"-actions"] = true // with the same messages
	}
	pinned["submit-as"], pinned["begin-as"], pinned["rollback-as"] = true, true, true
	pinned["put-service-level8"], pinned["transactions-level8"] = true, true
	pinned["submit-level9"], pinned["enlist-level9"], pinned["put-service-level9"] = true, true, true
	delete(pinned, "file")
	delete(pinned, "numbers")
	if answered := slices.Sorted(maps.Keys((&Cluster{}).Handlers())); !slices.Equal(answered, slices.Sorted(maps.Keys(pinned))) {
		t.Errorf("answered are %q, pinned are %q", answered, slices.Sorted(maps.Keys(pinned)))
	}
}

// TestBatchIsAList: what gather puts together is what the golden files of messages hold.
func TestBatchIsAList(t *testing.T) {
	one, two := wiretest.Fill[shard.Message](), shard.Message{Kind: shard.MessageDrain}
	box := make(chan *shard.Message, 1)
	box <- &two
	body, n := encodeBatch(&one, box)
	want, err := json.Marshal([]*shard.Message{&one, &two})
	if err != nil || n != 2 || string(body) != string(want) {
		t.Errorf("%d messages: %s\nnot %s (%v)", n, body, want, err)
	}
}
