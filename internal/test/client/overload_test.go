package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func rejectAsOverloaded(w http.ResponseWriter, service string) {
	w.WriteHeader(http.StatusTooManyRequests)
	fmt.Fprintf(w, `{"details":[{"reason":"OVERLOADED","metadata":{"service":%q}},{"retryDelay":"0.500s"}]}`, service)
}

func isOverloaded(err error) bool {
	rejected, ok := errors.AsType[*assent.Error](err)
	return ok && rejected.Reason == assent.ReasonOverloaded && !rejected.Permanent()
}

// overloadedClient returns a client whose submissions commit, unless rejects returns true for their service.
func overloadedClient(t *testing.T, rejects func(service string) bool) *assent.Client {
	return answeredBy(t, func(w http.ResponseWriter, r *http.Request) bool {
		var s assent.Submission
		if err := json.NewDecoder(r.Body).Decode(&s); err != nil {
			t.Error(err)
		}
		if service := s.Operations[0].Service; rejects(service) {
			rejectAsOverloaded(w, service)
		} else {
			fmt.Fprintf(w, `{"id":%q,"state":"committed"}`, s.ID)
		}
		return true
	})
}

func submitWithin(t *testing.T, c *assent.Client, service string, d time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	_, err := c.Submit(ctx, assent.Submission{Operations: []assent.Operation{{Service: service}}})
	return err
}

// arrive calls f 100 times a second, without waiting for earlier calls, and then waits for all.
func arrive(calls int, f func()) {
	var running sync.WaitGroup
	for range calls {
		running.Go(f)
		time.Sleep(10 * time.Millisecond)
	}
	running.Wait()
}

func TestFloodIsNotMultipliedAndLeavesOtherServicesTheirRetries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const calls = 3000
		var busy, quiet atomic.Int64
		c := overloadedClient(t, func(service string) bool {
			if service == "quiet" {
				return quiet.Add(1) <= 3
			}
			busy.Add(1)
			return true
		})
		other := make(chan error, 1)
		time.AfterFunc(10*time.Second, func() { other <- submitWithin(t, c, "quiet", time.Minute) })
		var rejected atomic.Int64
		arrive(calls, func() {
			if isOverloaded(submitWithin(t, c, "busy", 10*time.Second)) {
				rejected.Add(1)
			}
		})
		t.Logf("%d calls sent %d requests", calls, busy.Load())
		if rejected.Load() != calls || busy.Load() > calls*11/10 {
			t.Errorf("%d calls were rejected; want all, with at most a tenth more requests", rejected.Load())
		}
		if err := <-other; err != nil {
			t.Errorf("the other service: %v", err)
		}
	})
}

func TestAcceptedWorkPaysForOccasionalRetries(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		c := overloadedClient(t, func(string) bool { return requests.Add(1)%12 == 0 })
		arrive(3000, func() {
			if err := submitWithin(t, c, "busy", time.Hour); err != nil {
				t.Error(err)
			}
		})
	})
}

func TestFewWorkersWaitOutALongOverload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		end := time.Now().Add(10 * time.Minute)
		c := overloadedClient(t, func(string) bool { return time.Now().Before(end) })
		arrive(10, func() {
			if err := submitWithin(t, c, "busy", time.Hour); err != nil {
				t.Error(err)
			}
		})
	})
}

func TestOpenWorkIsRetriedBeyondTheBudget(t *testing.T) {
	submit := func(ctx context.Context, c *assent.Client) error {
		_, err := c.Submit(ctx, assent.Submission{})
		return err
	}
	for name, test := range map[string]struct {
		first string // what happens to the first attempt, if it is not rejected
		call  func(context.Context, *assent.Client) error
	}{
		"a submission whose response was lost": {"lost", submit},
		"a submission that is undecided":       {"preparing", submit},
		"a rollback": {"", func(ctx context.Context, c *assent.Client) error {
			_, err := c.Rollback(ctx, assent.NewID())
			return err
		}},
		"a step that is rejected without a service": {"", func(ctx context.Context, c *assent.Client) error {
			_, err := c.Enlist(ctx, assent.NewID(), "key", assent.StepOperation{})
			return err
		}},
	} {
		bubble.Test(t, func(t *testing.T) {
			end := time.Now().Add(10 * time.Second)
			var seen sync.Map
			c := answeredBy(t, func(w http.ResponseWriter, r *http.Request) bool {
				about := struct{ ID string }{path.Base(path.Dir(r.URL.Path))}
				_ = json.NewDecoder(r.Body).Decode(&about) // only a submission has the id in its body
				_, isRetry := seen.LoadOrStore(about.ID, true)
				switch {
				case !isRetry && test.first != "":
					fmt.Fprintf(w, `{"id":%q,"state":"preparing"}`, about.ID)
					return test.first != "lost"
				case time.Now().Before(end):
					rejectAsOverloaded(w, "")
				default:
					fmt.Fprintf(w, `{"id":%q,"state":"committed","transaction":{"id":%[1]q,"state":"active"},"results":[null]}`, about.ID)
				}
				return true
			})
			arrive(150, func() {
				if err := test.call(t.Context(), c); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			})
		})
	}
}
