package driver

import (
	"testing"

	"github.com/assent-tx/assent/internal/lock"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/wire"
)

func TestDerivedLocksAreLimitedInNumber(t *testing.T) {
	d := &Driver{}
	bank := &txn.Service{Name: "bank", Version: 1, Operations: declaring("accounts/{id}")}
	d.registry.Store(registryOf(bank))
	debit := &wire.Operation{Service: "bank", Payload: []byte(`{"op":"debit","id":1}`)}
	needs, _, err := d.derive(make([]lock.Need, txn.MaxNeeds-1), entryOf(bank), debit, nil, operationRef{})
	if err != nil {
		t.Fatalf("the last lock that fits: %v", err)
	}
	_, _, err = d.derive(needs, entryOf(bank), debit, nil, operationRef{})
	if err == nil || err.Code != reason.TooManyKeys {
		t.Errorf("one more: got %v, want TOO_MANY_KEYS", err)
	}
}

// Payloads and results are within their own limits here, but do not fit in a response together.
func TestResponseOmitsDataBeyondItsLimit(t *testing.T) {
	data := [][]byte{make([]byte, 5<<20)}
	var v shard.View
	for range 3 {
		v.Txn.Branches = append(v.Txn.Branches, txn.Branch{Service: "bank", Fate: txn.FateOpen, Ops: data})
		v.Branches = append(v.Branches, shard.BranchView{Results: data})
	}
	for i, b := range withData(&v, true).Branches {
		if want := i == 2; b.Omitted != want {
			t.Errorf("branch %d: omitted = %t, want %t", i, b.Omitted, want)
		}
	}
}
