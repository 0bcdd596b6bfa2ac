package driver

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func declaring(template string) []byte {
	d := wire.Declaration{Params: map[string]string{"id": "integer"}, Locks: []wire.DeclaredLock{{Key: template}}}
	return encodeDeclarations(wire.Declarations{Operations: map[string]wire.Declaration{"debit": d}, Actions: map[string]wire.Declaration{"book": d}})
}

func entryOf(v *txn.Service) *registryEntry {
	return &registryEntry{service: v, declarations: func() *declarations { return compileDeclarations(v) }}
}

// The instance without a name has stopped, but its registration never expires. Only new work whose locks were derived
// from that instance's declarations may wait for it.
func TestCallsDoNotWaitForAnOutdatedInstance(t *testing.T) {
	e := entryOf(&txn.Service{Version: 2, Instances: []*txn.Service{{Operations: declaring("a/{id}")}, {Instance: "new", Operations: declaring("b/{id}"), SinceVersion: 2}}})
	for name, c := range map[string]struct {
		call shard.Call
		want bool
	}{
		"prepare":                     {shard.Call{Phase: shard.PhasePrepare}, false},
		"prepare under the new locks": {shard.Call{Phase: shard.PhasePrepare, Version: 2}, true},
		"do with locks":               {shard.Call{Phase: shard.PhaseDo, Request: dispatch.Request{Action: "book"}}, false},
		"do without locks":            {shard.Call{Phase: shard.PhaseDo, Request: dispatch.Request{Action: "check"}}, true},
		"undo":                        {shard.Call{Phase: shard.PhaseUndo, Request: dispatch.Request{Action: "book"}}, true},
		"message":                     {shard.Call{Phase: shard.PhaseDo, Request: dispatch.Request{Action: "book", AfterCommit: true}}, true},
		"execute in an open branch":   {shard.Call{Phase: shard.PhaseExecute, Request: dispatch.Request{Opened: true}}, true},
		"prepare of an open branch":   {shard.Call{Phase: shard.PhasePrepare, Request: dispatch.Request{Executed: 1}}, true},
	} {
		c.call.Operations = [][]byte{[]byte(`{"op":"debit","id":1}`)}
		if only := e.eligible(&c.call); (only == nil || slices.Contains(only, "new")) != c.want {
			t.Errorf("%s goes to %q", name, only)
		}
	}
}

// A record that exceeds the log's limit would make the shard's leader step down.
func TestLocksAreLimitedInBytes(t *testing.T) {
	var needs []lock.Need
	for i := range 20_000 {
		needs = append(needs, lock.Need{Key: "bank/" + strconv.Itoa(i) + strings.Repeat("x", 1000), Mode: lock.X})
	}
	if _, err := new(planner).normalize(needs); err == nil || err.Code != reason.TooManyKeys {
		t.Errorf("20 MB of keys: %v", err)
	}
}

func TestHomeIsTheShardOfTheDerivedKey(t *testing.T) {
	d := &Driver{cfg: Config{Shards: 8}}
	d.registry.Store(registryOf(&txn.Service{Name: "bank", Version: 1, Partitions: 8, Operations: declaring("{id}/balance")}))
	for i := range 8 {
		id := d.nearby(txnid.New(1, [10]byte{}), &wire.Operation{Service: "bank", Payload: []byte(`{"op":"debit","id":` + strconv.Itoa(i) + `}`)})
		if got, want := id.Shard(8), txn.LockShard("bank", strconv.Itoa(i), 8, 8); got != want {
			t.Errorf("account %d: the home is shard %d, and the lock is at shard %d", i, got, want)
		}
	}
}

func TestJoinedTemplateIsAcceptedOnlyIfStored(t *testing.T) {
	joined := wire.Declaration{Params: map[string]string{"id": "integer"}, Locks: []wire.DeclaredLock{{Key: "a/{id} - b/{id}"}}}
	spec := &wire.ServiceSpec{Name: "bank", Operations: map[string]wire.Declaration{"debit": joined}}
	for stored, want := range map[string]bool{string(declaring("a/{id}")): false, string(encodeDeclarations(spec.Declarations())): true} {
		d := &Driver{}
		d.registry.Store(registryOf(&txn.Service{Name: "bank", Version: 1, Operations: []byte(stored)}))
		if err := d.checkDeclarations(spec); (err == nil) != want {
			t.Errorf("beside %s: error = %v, want accepted = %t", stored, err, want)
		}
	}
}

func TestAllowingSuspectedTyposStillRejectsInvalidTemplates(t *testing.T) {
	d := &Driver{cfg: Config{AllowSuspectedTypos: true}}
	for key, want := range map[string]bool{"folder/{id}:shared": true, "folder/{id": false} {
		share := wire.Declaration{Params: map[string]string{"id": "integer"}, Locks: []wire.DeclaredLock{{Key: key}}}
		err := d.checkDeclarations(&wire.ServiceSpec{Name: "files", Operations: map[string]wire.Declaration{"share": share}})
		if (err == nil) != want {
			t.Errorf("%s: error = %v, want accepted = %t", key, err, want)
		}
	}
}

func registryOf(v *txn.Service) *registry {
	reg := &registry{}
	reg.byName.Set(v.Name, entryOf(v))
	return reg
}
