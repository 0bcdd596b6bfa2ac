package queue

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
)

// Every call that races with Close gets exactly one callback.
func TestCallsDuringCloseGetExactlyOneCallback(t *testing.T) {
	for range 1000 {
		q := New(Config{}, willing())
		const callers, each = 4, 20
		told := make([]atomic.Int32, callers*each)
		var all sync.WaitGroup
		all.Add(len(told))
		begin := make(chan struct{})
		for i := range callers {
			go func() {
				<-begin
				for k := range each {
					n := &told[i*each+k]
					q.Call(ofBranch(uint32(k), rm.Prepare), at("x"), func(r rm.Result) {
						n.Add(1)
						if r.Kind != rm.Yes && r.Kind != rm.Indefinite {
							t.Errorf("result = %+v, want Yes or Indefinite", r)
						}
						all.Done()
					})
				}
			}()
		}
		close(begin)
		q.Close()
		all.Wait()
		for i := range told {
			if n := told[i].Load(); n != 1 {
				t.Errorf("call %d got %d callbacks, want 1", i, n)
			}
		}
	}
}
