package server

import (
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Only a few lists are assembled at once, because other nodes hold their parts in memory
// meanwhile.
func TestConcurrentListsAreLimited(t *testing.T) {
	entered, end := make(chan struct{}, 100), make(chan struct{})
	s := newServer(t, &talkative{fake: &fake{ready: true}, list: func(wire.ListQuery) wire.TransactionPage {
		entered <- struct{}{}
		<-end
		return wire.TransactionPage{}
	}, locks: func(wire.LockQuery) wire.LockPage { return wire.LockPage{} }}, Limits{})
	url, _ := serve(t, s)
	var readers sync.WaitGroup
	for range maxConcurrentLists {
		readers.Go(func() {
			if code, body := get(t, url+"/v1/transactions"); code != http.StatusOK {
				t.Errorf("admitted request: %d %s", code, body)
			}
		})
		<-entered
	}
	for _, list := range []string{"transactions", "locks"} {
		if code, body := get(t, url+"/v1/"+list, rest.TimeoutHeader, "50ms"); code != http.StatusTooManyRequests || !strings.Contains(body, "too many list requests") {
			t.Errorf("%s over the limit: %d %s", list, code, body)
		}
	}
	close(end)
	readers.Wait()
	if code, _ := get(t, url+"/v1/locks"); code != http.StatusOK {
		t.Errorf("afterwards: %d", code)
	}
}
