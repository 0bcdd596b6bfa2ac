package driver_test

import (
	"net/http"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func derived(id, key string) wire.Submission {
	s := keyed(id, key)
	s.DerivedKey = true
	return s
}

func TestDerivedKeyOnlyReplays(t *testing.T) {
	t.Parallel()
	s := &system{t: t, dir: t.TempDir(), shards: 1, peers: silentPeers{}}
	s.launch()
	t.Cleanup(s.close)
	s.driver.SetMinMemberLevel(txn.Level)
	testkit.NoError(t, s.driver.WaitReady(t.Context()))
	s.register(newFake(t, "a"), nil)
	s.register(newFake(t, "b"), nil)
	first := s.submit(keyed(driver.NewID().ForKey(orderKey).String(), orderKey))
	reader, read := newFake(t, "reader"), derived("", "poll")
	reader.script(func(string) (int, string) { return http.StatusOK, `{"vote":"read_only"}` })
	s.register(reader, func(spec *wire.ServiceSpec) { spec.Capabilities = []string{"tombstone", "read_only"} })
	read.Operations = []wire.Operation{op("reader", "k")}
	stored := keyed("", "poll")
	stored.Operations = read.Operations
	s.submit(stored)

	if got := s.submit(derived("", orderKey)); got.ID != first.ID || !got.Replayed {
		t.Errorf("got %+v, want a replay of %s", got, first.ID)
	}
	_, err := s.driver.Submit(t.Context(), derived("", "order/4712"))
	wantCode(t, err, reason.NotFound)
	_, err = s.driver.Submit(t.Context(), read) // it may write this time, so it must run under the header
	wantCode(t, err, reason.NotFound)
}

func TestDerivedKeyIsFoundWhileItIsArchived(t *testing.T) {
	s := startArchiving(t, 2, true)
	first := s.submit(keyed(s.oldIDFor(orderKey), orderKey))
	for got := first; !got.Archived; {
		if got = s.submit(derived("", orderKey)); got.ID != first.ID {
			t.Fatalf("got %s, want a replay of %s", got.ID, first.ID)
		}
	}
}
