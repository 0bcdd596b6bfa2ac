//go:build integration

package redis

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/participant"
)

const closeSale = `{"op":"set","key":"open","value":"0"}`

// prepareOrder prepares a branch that reads the key "open" and writes a key of its own.
func (f *fixture) prepareOrder(user string) *participant.Call {
	f.Helper()
	return f.prepare(`{"op":"get","key":"open","expect":"1"},` + addTo(user))
}

func TestReadersShareAKeyAndExcludeWriters(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.do("SET open 1 PXAT " + farFuture)
	first, second := f.prepareOrder("ada"), f.prepareOrder("bob")
	f.vote(newBranch(commands(`{"op":"get","key":"open"}`)), "read_only")
	f.expect("PEXPIRETIME open", farFuture)
	f.commit(f.prepare(addTo("open/other")))
	for _, reader := range []*participant.Call{first, second} {
		if v := f.vote(newBranch(commands(closeSale)), "no"); !v.Retryable || !strings.Contains(v.Reason, reader.Transaction) {
			t.Errorf("vote = %+v, want a retryable no that names %s", v, reader.Transaction)
		}
		f.commit(reader)
	}
	f.expectNothingHeld()
	f.commit(f.prepare(closeSale))
	f.expect("MGET open ada bob", "[0 1 1]")
}

func TestEvictedReaderDoesNotBlockWriters(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.do("SET open 1")
	ended, abandoned := f.prepareOrder("ada"), f.prepareOrder("bob")
	for _, c := range []*participant.Call{ended, abandoned} {
		f.expect("DEL assent:branch:"+branchID(c.Transaction, c.Branch), "1")
	}
	f.rollback(ended)
	f.expect("ZCARD assent:readers", "1")
	f.commit(f.prepare(closeSale))
	f.expect("ZCARD assent:readers", "0")
}
