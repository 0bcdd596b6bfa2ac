package agent

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestOnlyLargeCallsWaitForTheBodyBudget(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		finish := make(chan struct{})
		h := limitLargeBodies(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.RawQuery == "slow" {
				<-finish
			}
		}))
		call := func(target string, size int64) chan int {
			status := make(chan int, 1)
			go func() {
				r, w := httptest.NewRequest(http.MethodPost, path+"/"+target, nil), httptest.NewRecorder()
				r.ContentLength = size
				h.ServeHTTP(w, r)
				status <- w.Code
			}()
			synctest.Wait()
			return status
		}
		huge := call("actions/publish/do?slow", 2*largeBodiesBudget)
		if len(call("actions/publish/do", largeBodyBytes)) == 0 || len(call("actions/publish/validate", largeBodiesBudget)) == 0 {
			t.Error("a small call or a validation waits for a large call")
		}
		if <-call("batch", 2*largeBodyBytes) != http.StatusOK {
			t.Error("a batch of small calls or validations waits for a large call")
		}
		if status := <-call("actions/publish/do", -1); status != http.StatusServiceUnavailable {
			t.Errorf("a call of unknown size got %d while the budget was in use", status)
		}
		waiting := call("actions/publish/do", largeBodyBytes+1)
		if time.Sleep(maxAdmissionWait / 2); len(waiting) > 0 {
			t.Error("a large call did not wait")
		}
		close(finish)
		if first, second := <-huge, <-waiting; first != http.StatusOK || second != http.StatusOK {
			t.Errorf("got %d and %d once the budget was free", first, second)
		}
	})
}
