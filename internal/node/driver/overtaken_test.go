package driver_test

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestOvertakenWriteIsReportedAtItsService(t *testing.T) {
	write := func(key string, now bool) wire.StepOperation {
		return listOp("a", "append", key, 1, wire.Exclusive, now)
	}
	read := func(service, key string) wire.StepOperation {
		return listOp(service, "list", key, 0, wire.Shared, true)
	}
	keyless := write("x", false)
	keyless.Locks = nil
	o := startObserved(t, testShards)
	o.addLedger(t.TempDir(), "a")
	o.addLedger(t.TempDir(), "b")
	type steps = [][]wire.StepOperation
	for i, c := range []struct {
		name     string
		steps    steps
		reported bool
		key      string
	}{
		{"reads, and then the writes", steps{{read("a", "x"), write("y", true)}, {write("x", false), write("y", false)}}, false, ""},
		{"an immediate write", steps{{write("x", true)}, {read("a", "x")}}, false, ""},
		{"a read before the write in one step", steps{{read("a", "x"), write("x", false)}}, false, ""},
		{"another key and another service", steps{{write("x", false)}, {read("a", "y"), read("b", "x")}}, false, ""},
		{"a read in a later step", steps{{write("x", false)}, {read("b", "x")}, {read("a", "x")}}, true, "x"},
		{"a read after the write in one step", steps{{write("y", false), write("z/1", false), read("a", "z")}}, true, "z/1"},
		{"a write without keys", steps{{keyless}, {read("a", "x")}}, true, ""},
	} {
		id := o.begin(wire.BeginRequest{ID: idAt(uint32(i) % testShards)}).ID
		for n, ops := range c.steps {
			o.step(id, uint32(n+1), ops...)
		}
		if tx, err := o.driver.Commit(t.Context(), id, wire.WaitCompleted); err != nil || tx.State != wire.TxnCommitted {
			t.Fatalf("%s: %+v, %v", c.name, tx, err)
		}
		v, err := o.driver.Service(t.Context(), "a")
		if got := v.Health.Recent.Overtaken; err != nil || (got.Transaction == id) != c.reported || got.Key != c.key {
			t.Errorf("%s: overtaken = %+v, %v", c.name, got, err)
		}
		o.meters(c.name, map[string]float64{"service_write_overtaken": map[bool]float64{true: 1}[c.reported]})
	}
}
