//go:build deep

package testkit

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// recorder keeps a failure instead of ending the test.
type recorder struct {
	testing.TB
	failure string
}

func (r *recorder) Fatal(args ...any)                 { r.failure = fmt.Sprint(args...) }
func (r *recorder) Fatalf(format string, args ...any) { r.failure = fmt.Sprintf(format, args...) }

func TestFailuresEndTheTestWithTheirCause(t *testing.T) {
	never := func() bool { return false }
	for want, fail := range map[string]func(context.Context, testing.TB){
		"EOF":                           func(_ context.Context, t testing.TB) { Value(0, io.EOF)(t) },
		"timed out waiting for: a vote": func(_ context.Context, t testing.TB) { Await(t, "a vote", never) },
		"timed out: EOF":                func(_ context.Context, t testing.TB) { Eventually(t, func() error { return io.EOF }) },
		"context deadline exceeded while waiting for: a vote": func(ctx context.Context, t testing.TB) {
			AwaitContext(ctx, t, "a vote", never)
		},
		"context deadline exceeded: EOF": func(ctx context.Context, t testing.TB) {
			EventuallyContext(ctx, t, func() error {
				time.Sleep(700 * time.Millisecond) // ctx ends during the second check
				return cmp.Or(ctx.Err(), io.EOF)
			})
		},
		`there is no metric up [] in "uptime 1"`: func(_ context.Context, t testing.TB) { Metric(t, "uptime 1", "up") },
	} {
		bubble.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			r := &recorder{TB: t}
			if fail(ctx, r); r.failure != want {
				t.Errorf("failure = %q, want %q", r.failure, want)
			}
		})
	}
}

func TestPollerKeepsItsTimeoutAndInterval(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		began, checks := time.Now(), 0
		Poller{Timeout: time.Hour, Interval: time.Minute}.Await(t, "the fourth check", func() bool {
			checks++
			return checks == 4
		})
		if got := time.Since(began); got != 3*time.Minute {
			t.Errorf("three pauses took %s of virtual time, want 3m", got)
		}
	})
}

func TestRequestReturnsStatusAndBody(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/moved" {
			w.Header().Set("Location", "/")
			w.WriteHeader(http.StatusFound)
		}
		fmt.Fprintf(w, "%s %s %q", r.Method, r.Header.Get("Content-Type"), Must(io.ReadAll(r.Body)))
	}))
	defer server.Close()
	for want, r := range map[string]Request{
		`200 GET  ""`:                 {URL: server.URL + "/moved"}, // a redirect drops the content type
		`302 GET application/json ""`: {URL: server.URL + "/moved", NoRedirect: true},
		`200 PUT text/plain "a"`:      {Method: "PUT", URL: server.URL, Body: "a", Header: http.Header{"Content-Type": {"text/plain"}}},
	} {
		if status, body := r.Send(t.Context(), t); fmt.Sprint(status, " ", body) != want {
			t.Errorf("response = %d %s, want %s", status, body, want)
		}
	}
}

func TestLogBufferSelectsLines(t *testing.T) {
	var log LogBuffer
	var writers sync.WaitGroup
	for _, line := range []string{"WARN bank", "INFO bank", "WARN shop"} {
		writers.Go(func() { fmt.Fprintln(&log, line) })
	}
	Await(t, "the shop's line", func() bool { return log.Contains("shop") })
	writers.Wait()
	if got := log.Lines("bank", "WARN"); len(got) != 1 || got[0] != "WARN bank\n" {
		t.Errorf("lines = %q, want the bank's warning", got)
	}
}

func TestMetricSumsMatchingSeries(t *testing.T) {
	const text = `# HELP votes 8
votes{service="a b",vote="no"} 1
votes{service="a b",vote="yes"} 2
votes{service="c",vote="yes"} 4e+01
votes_total 100
`
	for want, labels := range map[float64][]string{1 + 2 + 40: nil, 2 + 40: {`vote="yes"`}, 2: {`vote="yes"`, `service="a b"`}} {
		if got := Metric(t, text, "votes", labels...); got != want {
			t.Errorf("votes %s = %v, want %v", labels, got, want)
		}
	}
}

func TestSampleTakesTurnsUnlessTheWholeMatrixIsWanted(t *testing.T) {
	for matrix, want := range map[string]string{"": "[a] [b] [a]", "whole": "[a b] [a b] [a b]"} {
		t.Setenv(MatrixVariable, matrix)
		if got := fmt.Sprint(Sample(0, "a", "b"), Sample(1, "a", "b"), Sample(2, "a", "b")); got != want {
			t.Errorf("with the matrix %q: %s, want %s", matrix, got, want)
		}
	}
}
