//go:build integration

package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/conformance/clientsuite"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
)

// asProgram is the argument that makes the test binary run the program.
const asProgram = "program"

func TestMain(m *testing.M) {
	if slices.Contains(os.Args[1:], asProgram) {
		main()
		return
	}
	goleak.VerifyTestMain(m)
}

func TestGoClientConforms(t *testing.T) {
	dsn := pgtest.Start(t, "max_prepared_transactions = 100").DSN("postgres")
	for _, r := range runSuite(t, clientsuite.Command([]string{os.Args[0], asProgram}), dsn, "") {
		if r.Failure != "" || r.Skip != "" {
			t.Errorf("%s: %s%s", r.Name, r.Skip, r.Detail())
		}
	}
}

func TestEveryCaseHasAFault(t *testing.T) {
	for _, c := range clientsuite.Cases() {
		if !slices.ContainsFunc(faults, func(f fault) bool { return regexp.MustCompile(f.fails).MatchString(c.Name) }) {
			t.Errorf("no fault fails %q", c.Name)
		}
	}
}

// The Go client fails each case once the right fault is planted in it.
//
//tiers:deep
func TestPlantedFaultsFail(t *testing.T) {
	dsn := pgtest.Start(t, "max_prepared_transactions = 100").DSN("postgres")
	var running sync.WaitGroup // unlike t.Parallel, this is not limited by the number of CPUs: the runs mostly wait
	defer running.Wait()
	// Each run has its own coordinator. If all ran at once on a busy machine, some transactions would time out before
	// their fault shows.
	slots := make(chan struct{}, 8)
	for _, f := range faults {
		program := func(ctx context.Context, databaseURL string, stdin io.Reader, stdout, _ io.Writer) error {
			return serve(ctx, databaseURL, stdin, stdout, f.handle)
		}
		needed := ""
		if strings.Contains(f.fails, "own:") || strings.Contains(f.fails, "join:") || strings.Contains(f.fails, "named:") {
			needed = dsn
		}
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(f.name, func(t *testing.T) {
				for _, r := range runSuite(t, program, needed, f.fails) {
					// Some faults consist of being too early, and a starved process can be late by accident.
					for try := 1; r.Failure == "" && f.hasty && try < 5; try++ {
						r = runSuite(t, program, needed, "^"+regexp.QuoteMeta(r.Name)+"$")[0]
					}
					t.Logf("%s: %s", r.Name, r.Failure)
					if r.Failure == "" {
						t.Errorf("it passes %q %s", r.Name, r.Skip)
					}
				}
			})
		})
	}
}

// runSuite returns the results of the cases that match, of which there must be some.
func runSuite(t *testing.T, program clientsuite.Program, dsn, match string) []conformance.Result {
	t.Helper()
	report, err := clientsuite.Run(t.Context(), program, dsn, conformance.Options{Match: regexp.MustCompile(match), Parallel: 16, Timeout: time.Minute})
	if err != nil || len(report.Results) == 0 {
		t.Fatalf("no results: %v", err)
	}
	return report.Results
}

// fault is a mistake that a client could make. All functions are optional.
type fault struct {
	name  string
	fails string // matches the names of the cases that must fail
	hasty bool   // only the clock reveals it

	request  func(ctx context.Context, db *sql.DB, r *request)
	exchange func(x *exchange) // replaces x.send
	response func(r *response)
}

// exchange is one HTTP request of the client, and its response.
type exchange struct {
	req       *http.Request
	body      string
	transport http.RoundTripper
	gaveUp    *atomic.Bool

	status   int
	header   http.Header
	received string
	err      error
}

func (x *exchange) send() {
	x.req.Body, x.req.ContentLength = io.NopCloser(strings.NewReader(x.body)), int64(len(x.body))
	resp, err := x.transport.RoundTrip(x.req)
	if x.err = err; err != nil {
		return
	}
	defer resp.Body.Close()
	received, err := io.ReadAll(resp.Body)
	x.status, x.header, x.received, x.err = resp.StatusCode, resp.Header, string(received), err
}

// fail gives the client a response that it does not retry.
func (x *exchange) fail() {
	x.status, x.header, x.received, x.err = http.StatusTeapot, http.Header{}, "", nil
}

// giveUp is like fail, and makes the outcome unknown.
func (x *exchange) giveUp() {
	x.fail()
	x.gaveUp.Store(true)
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// handle is the program's handle, with the fault.
func (f *fault) handle(ctx context.Context, cfg assent.Config, db *sql.DB, r *request) *response {
	if f.request != nil {
		f.request(ctx, db, r)
	}
	var gaveUp atomic.Bool
	if f.exchange != nil {
		transport := &http.Transport{DisableKeepAlives: true}
		cfg.HTTPClient = &http.Client{Transport: roundTripper(func(req *http.Request) (*http.Response, error) {
			var body []byte
			if req.Body != nil {
				body, _ = io.ReadAll(req.Body) // from memory
			}
			x := &exchange{req: req.Clone(req.Context()), body: string(body), transport: transport, gaveUp: &gaveUp}
			if f.exchange(x); x.err != nil {
				return nil, x.err
			}
			return &http.Response{StatusCode: x.status, Header: x.header, Body: io.NopCloser(strings.NewReader(x.received)), ContentLength: -1}, nil
		})}
	}
	result := handle(ctx, cfg, db, r)
	if gaveUp.Load() {
		result.Outcome = "unknown"
	}
	if f.response != nil {
		f.response(result)
	}
	return result
}

func reportsUnknownAs(outcome string) func(*response) {
	return func(r *response) {
		if r.Outcome == "unknown" {
			r.Outcome = outcome
		}
	}
}

// omits returns an exchange that does not send the requests whose path and body contain text.
func omits(text string) func(*exchange) {
	return func(x *exchange) {
		if strings.Contains(x.req.URL.Path+x.body, text) {
			x.fail()
			return
		}
		x.send()
	}
}

// eachOperation returns a change to every operation of a request.
func eachOperation(change func(*operation)) func(context.Context, *sql.DB, *request) {
	return func(_ context.Context, _ *sql.DB, r *request) {
		if r.Submit != nil {
			for i := range r.Submit.Operations {
				change(&r.Submit.Operations[i])
			}
		}
		for _, s := range r.Run {
			for _, op := range []*operation{s.Now, s.Defer, s.Act, s.AfterCommit} {
				if op != nil {
					change(op)
				}
			}
		}
	}
}

var faults = []fault{
	{
		name:  "never retries",
		fails: `is abandoned|are skipped|temporary errors|brief overload|a lost \w+ (request|response) is retried|STEP_PENDING|undecided state|clock is corrected|get and rollback|own: a lost|named: a lost`,
		exchange: func(x *exchange) {
			ctx, cancel := context.WithTimeout(x.req.Context(), time.Second)
			defer cancel()
			x.req = x.req.WithContext(ctx)
			if x.send(); x.err != nil || x.status != http.StatusOK || strings.Contains(x.received, `"state":"preparing"`) {
				x.giveUp()
			}
		},
	},
	{name: "reports an unknown outcome as rejected", fails: `proves nothing|at the deadline|id is not replaced|own: an unknown outcome`, response: reportsUnknownAs("rejected")},
	{name: "treats any 200 as a commit", fails: `is not a commit`, response: reportsUnknownAs("committed")},
	{name: "omits reasons", fails: `with its reason|401 at the first|get of an unknown|a caught abort`, response: func(r *response) { r.Reason = "" }},
	{name: "omits codes", fails: `with the code of the refusal`, response: func(r *response) { r.Code = "" }},
	{name: "omits positions", fails: `with the position of the refusal`, response: func(r *response) { r.Position = nil }},
	{name: "swaps results", fails: `every kind of step`, response: func(r *response) { slices.Reverse(r.Results) }},
	{name: "takes omitted results for null", fails: `reading .*omitted (result|branches)|a step with omitted results`, exchange: func(x *exchange) {
		x.send()
		x.received = strings.ReplaceAll(x.received, `"results_omitted":true`, `"results":[null]`)
	}},
	{
		name: "reports every result as omitted", fails: `results are returned|(no results|omitted payloads) are no error|program that ignores them`,
		response: func(r *response) { r.Omitted = true },
	},
	{name: "follows redirects", fails: `redirect`, exchange: func(x *exchange) {
		if x.send(); x.status == http.StatusTemporaryRedirect {
			x.req.URL, _ = url.Parse(x.header.Get("Location")) // the suite's own
			x.send()
		}
	}},
	{name: "ignores Retry-After", fails: `Retry-After`, hasty: true, exchange: func(x *exchange) {
		x.send()
		x.header.Del("Retry-After")
	}},
	{name: "retries an overloaded step without limit", fails: `stays overloaded`, exchange: func(x *exchange) {
		x.send()
		x.received = strings.ReplaceAll(x.received, "OVERLOADED", "RATE_LIMITED")
	}},
	{name: "rejects unknown fields", fails: `unknown fields`, exchange: func(x *exchange) {
		if x.send(); strings.Contains(x.received, "added_later") {
			x.giveUp()
		}
	}},
	{name: "always sends a token", fails: `carry the token|gets no token|was away`, exchange: func(x *exchange) {
		if x.req.Header.Get("Authorization") == "" {
			x.req.Header.Set("Authorization", "Bearer token")
		}
		x.send()
	}},
	{name: "ignores the advice to retry", fails: `follows the advice`, exchange: func(x *exchange) {
		x.send()
		x.received = strings.ReplaceAll(x.received, `"retry":true`, `"retry":false`)
	}},
	{name: "omits retry_of", fails: `with retry_of`, exchange: func(x *exchange) {
		x.body = regexp.MustCompile(`,"retry_of":"[^"]*"`).ReplaceAllString(x.body, "")
		x.send()
	}},
	{name: "does not wait for undos", fails: `waits for the undos`, exchange: func(x *exchange) {
		x.send()
		x.received = strings.ReplaceAll(x.received, "before_commit", "")
	}},
	{name: "treats a step's rejected retry as final", fails: `run: a step with an unknown outcome`, exchange: func(x *exchange) {
		x.send()
		x.received = strings.ReplaceAll(x.received, "UNAUTHENTICATED", "STEP_CONFLICT")
	}},
	{name: "sends no heartbeats", fails: `heartbeats`, exchange: omits("/heartbeat")},
	{name: "never rolls back", fails: `failing function|(own|named): local work is rolled back if|named: a call that is canceled|join: (a failure after|a second|a rejected)`, exchange: omits("/rollback")},
	{name: "abandons a canceled call", fails: `(run:|own:) a call that is canceled (in a|at its (begin|\w+ step|commit's request))`, exchange: func(x *exchange) {
		if strings.Contains(x.body, `"wait":"none"`) {
			x.fail()
			return
		}
		omits("/rollback")(x)
	}},
	{name: "hides the abort of a stopped function", fails: `(run:|own:|join:) .* stops the`, response: func(r *response) { r.Outcome = "thrown" }},
	{name: "does not wait for completion", fails: `is followed by a wait`, exchange: omits(`"wait":"completed"`)},
	{name: "waits for completion twice", fails: `wait for completion is brief`, exchange: func(x *exchange) {
		if x.send(); strings.Contains(x.received, `"state":"committing"`) {
			x.body = `{"wait":"completed"}`
			x.req.Header.Set("Assent-Timeout", "1s")
			x.send()
		}
	}},
	{name: "asks again after the commit", fails: `own: the commit takes one`, exchange: func(x *exchange) {
		if x.send(); strings.HasSuffix(x.req.URL.Path, "/commit") {
			x.body = `{"wait":"completed"}`
			x.send()
			x.send()
		}
	}},
	{name: "locks at one service in each step", fails: `at several services`, request: func(_ context.Context, _ *sql.DB, r *request) {
		locks := r.Run[0].Lock
		r.Run = append([]step{{Lock: locks[:1]}, {Lock: locks[1:]}}, r.Run[1:]...)
	}},
	{
		name: "does not name branches", fails: `^named: (a transaction takes|a retry names|a begin that|a rejected begin)`,
		request: func(_ context.Context, _ *sql.DB, r *request) { r.Own.Named = false },
	},
	{name: "numbers its steps from 1 after a named branch", fails: `^named: later steps`, exchange: func(x *exchange) {
		x.body = regexp.MustCompile(`"step":\d+`).ReplaceAllString(x.body, `"step":1`)
		x.send()
	}},
	{name: "commits without a ticket", fails: `^named: a response without a ticket`, response: func(r *response) { r.Outcome = "committed" }},
	{name: "drops locks", fails: `a commit is reported`, request: eachOperation(func(op *operation) { op.Locks = nil })},
	{name: "drops order keys", fails: `order keys`, request: eachOperation(func(op *operation) { op.Order = "" })},
	{name: "drops NUL", fails: `text arrives`, request: eachOperation(func(op *operation) { op.Payload = bytes.ReplaceAll(op.Payload, []byte(`\u0000`), nil) })},
	{name: "rounds numbers", fails: `huge integers`, request: eachOperation(func(op *operation) {
		op.Payload = json.RawMessage(strings.ReplaceAll(string(op.Payload), "9007199254740993", "9007199254740992"))
	})},
	{
		name: "drops idempotency keys", fails: `a duplicate|key is not dropped|(run:|own:) .* its commit's response`,
		request: func(_ context.Context, _ *sql.DB, r *request) { r.IdempotencyKey = nil },
	},
	{name: "reports every call with a key as replayed", fails: `key in use|its own duplicate|is not a replay`, response: func(r *response) { r.Outcome = "replayed" }},
	{name: "drops the tokens of a call", fails: `join: .* claim`, request: func(_ context.Context, _ *sql.DB, r *request) { r.Call = "" }},
	{name: "ignores a key's mode", fails: `join: .* leaves the tokens free`, request: func(_ context.Context, _ *sql.DB, r *request) { r.Own.Locks[0].Mode = assent.ModeExclusive }},
	{name: "drops labels", fails: `labels`, request: func(_ context.Context, _ *sql.DB, r *request) { r.Labels = nil }},
	{name: "replaces the caller's id", fails: `the caller's (expired )?id`, request: func(_ context.Context, _ *sql.DB, r *request) { r.Submit.ID = "" }},
	{name: "tries once", fails: `run: a wounded|named: a begin that is wounded`, request: func(_ context.Context, _ *sql.DB, r *request) { r.Tries = 1 }},
	{name: "ignores the limit on attempts", fails: `tries is limited`, request: func(_ context.Context, _ *sql.DB, r *request) { r.Tries = 0 }},
	{name: "ends at a rejected step", fails: `after a rejected step`, request: func(_ context.Context, _ *sql.DB, r *request) { r.Run[0].Catch = false }},
	{
		name: "loses the local work", fails: `own: (local work commits|a transaction may|a hidden|a retry)|join: operations|pool:`,
		request: func(_ context.Context, _ *sql.DB, r *request) { r.Run[0] = step{} },
	},
	{
		name: "works outside the branch", fails: `own: (.* no vote|the function cannot|nothing stays)|join: (local|a failure aborts|a missing|joining|.* caught)`,
		request: func(ctx context.Context, db *sql.DB, r *request) {
			if _, err := db.ExecContext(ctx, `INSERT INTO conformance_effect (marker, amount) VALUES ($1, 1)`, r.Run[0].Own.Marker); err == nil {
				r.Run[0] = step{}
			}
		},
	},
}
