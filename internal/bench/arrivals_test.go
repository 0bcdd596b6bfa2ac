//go:build deep

package bench

import (
	"context"
	"errors"
	"io"
	"math"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestRatesAreReadAsTypedOrRejected(t *testing.T) {
	for text, want := range map[string][]Rate{
		"200":             {{200, false}},
		" 2,000 / s ":     {{2000, false}},
		"1.5k, 120/min":   {{1500, false}, {2, false}},
		"100/s,200/s":     {{100, false}, {200, false}},
		"0,5X,3×,10 x,20": {{0.5, true}, {3, true}, {10, true}, {20, false}},
	} {
		if got, err := ParseRates(text); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: got %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", ",", "0", "-5", "NaN", "fast", "5s", "1,500", "10,20", "1,5x", "101x", "2000k"} {
		if got, err := ParseRates(text); err == nil {
			t.Errorf("%q was read as %v", text, got)
		}
	}
}

func TestArrivalsContinueWhileABacklogGrows(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var pool workerPool // serves 20 calls a second
		load := &openLoop{perSecond: 100, warmup: 10 * time.Second, duration: 40 * time.Second}
		err := load.run(t.Context(), func(context.Context) (outcome, error) {
			pool.work(url.Values{"ns": {"100000000"}, "workers": {"2"}})
			return outcomeCommitted, nil
		})
		// The median response comes after 30 s, for a request that arrived after 6 s.
		if r := rowOf(load); err != nil || math.Abs(r.Offered-100) > 5 || r.Committed != 20 || math.Abs(r.P50-24_000) > 1000 {
			t.Errorf("%+v, %v", r, err)
		}
	})
}

func TestOpenLoopBoundsItsRequestsAndSamples(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		load := &openLoop{perSecond: 1.1 * maxOutstanding, duration: time.Second}
		err := load.run(t.Context(), func(context.Context) (outcome, error) {
			time.Sleep(time.Minute)
			return outcomeUnknown, nil
		})
		if r := rowOf(load); err != nil || r.Offered-r.Unsent != maxOutstanding || r.Audited {
			t.Errorf("%+v, %v", r, err)
		}

		load = &openLoop{start: time.Now(), duration: time.Second}
		for i := range 3 * maxLatencies {
			load.record(outcomeCommitted, time.Duration(i/maxLatencies)*time.Second)
		}
		if r := rowOf(load); len(load.latencies) != maxLatencies || r.P50 != 1000 {
			t.Errorf("%d samples: %+v", len(load.latencies), r)
		}
	})
}

func TestOpenLoopStopsAtAnError(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		load := &openLoop{perSecond: 10, duration: time.Hour}
		err := load.run(t.Context(), func(context.Context) (outcome, error) { return outcomeUnknown, io.EOF })
		if !errors.Is(err, io.EOF) || load.offered != 1 {
			t.Errorf("%d arrivals, %v", load.offered, err)
		}
	})
}

func TestOnlyDefiniteResponsesCountAsOutcomes(t *testing.T) {
	for _, c := range []struct {
		status  int
		body    string
		failure error
		want    outcome
	}{
		{200, `{"state":"committing"}`, nil, outcomeCommitted},
		{200, `{"state":"aborting","branches":[{"state":"committed"}]}`, nil, outcomeAborted},
		{200, `{"state":"preparing"}`, nil, outcomeUnknown},
		{504, `{}`, nil, outcomeUnknown},
		{0, "", io.EOF, outcomeUnknown},
		{0, "", &overloadedError{time.Second}, outcomeRejected},
	} {
		if got, err := outcomeOf(c.status, []byte(c.body), c.failure); got != c.want || err != nil {
			t.Errorf("%+v: got %v, %v", c, got, err)
		}
	}
	if _, err := outcomeOf(403, []byte("{}"), nil); err == nil {
		t.Error("a denied request does not end the run")
	}
}
