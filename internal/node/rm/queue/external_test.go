package queue

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// slowProvider is a transport whose action "charge" takes 30 s.
type slowProvider struct{}

func (slowProvider) Send(_ *Attempt, c *rm.Call, _ *rm.Endpoint) (rm.Result, bool) {
	if c.Action == "charge" {
		time.Sleep(30 * time.Second)
	}
	return rm.Result{Kind: rm.Executed}, true
}

func (slowProvider) Close() {}

func TestSlowChargesStarveNoOtherActionAndNeverStartTooLate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		q := New(Config{}, slowProvider{})
		defer q.Close()
		e := rm.Endpoint{MaxInFlight: 4, Actions: map[string]rm.Action{"charge": {Timeout: 35 * time.Second}, "points": {Timeout: time.Second}}}
		var calls byte
		do := func(action string, left time.Duration, failures uint32) <-chan rm.Result {
			calls++
			result := make(chan rm.Result, 1)
			q.Call(&rm.Call{Phase: rm.Do, Identity: "books", Txn: txnid.New(1, [10]byte{9: calls}), Request: dispatch.Request{
				Service: "pay", Action: action, Unrecorded: action == "charge", Failures: failures,
				TimeLeftUs: left.Microseconds(), TxnTimeoutUs: 10_000_000,
			}}, e, func(r rm.Result) { result <- r })
			return result
		}
		for range 3 {
			do("charge", 40*time.Second, 0)
			time.Sleep(time.Millisecond)
		}
		late, patient, quick := do("charge", 40*time.Second, 0), do("charge", time.Minute+time.Second, 0), do("points", 10*time.Second, 0)
		synctest.Wait()
		if len(quick) == 0 {
			t.Error("a quick action waits behind the charges")
		}
		if r := <-late; !r.Undelivered {
			t.Errorf("a charge was sent with 10 s left: %+v", r)
		}
		time.Sleep(time.Second)
		if r := <-do("charge", 10*time.Second, 1); !r.Undelivered {
			t.Errorf("the retry of an unsent charge was sent with 10 s left: %+v", r)
		}
		if r := <-patient; r.Kind != rm.Executed {
			t.Errorf("a charge was not sent with 31 s left: %+v", r)
		}
		synctest.Wait()
		if r := <-do("charge", 10*time.Second, 1); r.Kind != rm.Executed {
			t.Errorf("a charge was not sent, although no other could show that the provider has recovered: %+v", r)
		}
	})
}
