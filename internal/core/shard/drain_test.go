package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

// A service is not removed while any of its keys is locked. If it were registered again with
// different partitions, a key could move to another shard and be granted twice.
func TestRemovalWaitsForLocks(t *testing.T) {
	d := newSteady(t, 2)
	d.token++
	d.step(&PutService{Token: d.token, Service: &txn.Service{Name: "s"}})
	generation := d.s.State().Service("s").Generation
	holder := d.id(1, 1, 2)
	d.ask(holder, "s/k")
	d.token++
	d.step(&DeleteService{Token: d.token, Name: "s"})
	d.hear(Message{Kind: MessageDrained, Service: "s", Generation: generation})
	d.pass(10_000)
	if d.s.State().Service("s") == nil {
		t.Fatal("the service was removed while one of its keys was locked")
	}
	d.hear(Message{Kind: MessageRelease, ID: holder})
	d.pass(100)
	if d.s.State().Service("s") != nil {
		t.Error("the service was not removed after its locks were released")
	}
}
