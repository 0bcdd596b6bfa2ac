package rmtest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/auth/signature"
	"github.com/assent-tx/assent/internal/rm"
	rmhttp "github.com/assent-tx/assent/internal/rm/http"
)

// ActionTarget is the action under test. Service, BaseURL, Action, Succeed and Effects are required.
type ActionTarget struct {
	Service string // the service's name, sent in every call
	// BaseURL is the URL under which the service serves /actions/NAME/do and, optionally, /undo and
	// /validate.
	BaseURL string
	Action  string       // the action's name
	Client  *http.Client // optional
	Cluster string       // optional: the calling coordinator cluster, 32 hexadecimal digits
	Key     string       // optional: its key, whsec_…; calls are signed with it, and others must be rejected

	// Succeed builds a payload that has one effect, counted under marker.
	Succeed func(marker string) json.RawMessage
	// Refuse builds a payload that do refuses, but that would otherwise have an effect under marker. It is
	// optional.
	Refuse func(marker string) json.RawMessage
	// Invalid builds a payload that validation refuses. Leave it nil if the action has no validation.
	Invalid func(marker string) json.RawMessage
	// Effects counts the effects under marker that have not been undone; for a queue, the copies of the
	// message that a consumer receives. It must include the effects of every call that has returned.
	Effects func(ctx context.Context, marker string) (int, error)

	// Restart kills the service without warning, starts it again on the same data, and returns its base
	// URL. It is optional, but without it durability is not tested.
	Restart func(ctx context.Context) (baseURL string, err error)

	// Undo means that the action is registered with undo and tombstone. Otherwise it is called as an action
	// after the commit.
	Undo bool
	// AtLeastOnce means that a repeated call may take effect again. It implies NoForget, and excludes Undo.
	AtLeastOnce bool
	NoForget    bool // it ignores the watermark in Assent-Forgotten-Below

	StepTimeout time.Duration // bounds one call; default: 10s
}

// RunActions tests the effects of an action, each case as a subtest.
func RunActions(t *testing.T, target ActionTarget) {
	t.Helper()
	switch {
	case target.Service == "" || target.BaseURL == "" || target.Action == "" || target.Succeed == nil || target.Effects == nil:
		t.Fatal("rmtest: Service, BaseURL, Action, Succeed and Effects are required")
	case target.Undo && target.AtLeastOnce:
		t.Fatal("rmtest: an action with Undo must take effect at most once")
	}
	if _, err := signature.ParseKey(target.Key); target.Key != "" && err != nil {
		t.Fatalf("rmtest: Key: %v", err)
	}
	s := target.suite()
	t.Cleanup(s.client.CloseIdleConnections)
	var omitted []string
	for _, c := range actionCases {
		if !c.applies(&target) {
			omitted = append(omitted, c.name)
			continue
		}
		t.Run(c.name, func(t *testing.T) { c.run(&actionEnv{&env{TB: t, suite: s}, &target}) })
	}
	t.Logf("rmtest: %d of %d cases; not applicable to the target: %q", len(actionCases)-len(omitted), len(actionCases), omitted)
}

func (t *ActionTarget) suite() *suite {
	return newSuite(Target{
		Service: t.Service, BaseURL: t.BaseURL, Client: t.Client, Cluster: t.Cluster, Key: t.Key,
		Effects: t.Effects, Restart: t.Restart, StepTimeout: t.StepTimeout,
	})
}

// actionCase is one case for actions. needs is nil if the case applies to every action.
type actionCase struct {
	name  string
	needs func(t *ActionTarget) bool
	run   func(e *actionEnv)
}

func (c actionCase) applies(t *ActionTarget) bool { return c.needs == nil || c.needs(t) }

// actionEnv is the environment of one running actionCase.
type actionEnv struct {
	*env
	target *ActionTarget
}

// invocation is one action of one transaction, with the values to send in its calls.
type invocation struct {
	*branch
	target      *ActionTarget
	afterCommit bool
	unsigned    bool
	result      []byte // sent with an undo; nil means that the coordinator has not seen one
}

func (e *actionEnv) invocation(build func(string) json.RawMessage) invocation {
	return e.invocationAt(time.Now(), build)
}

func (e *actionEnv) invocationAt(at time.Time, build func(string) json.RawMessage) invocation {
	return invocation{branch: e.branchAt(at, build), target: e.target, afterCommit: !e.target.Undo}
}

var actionPhases = map[string]rm.Phase{"do": rm.Do, "undo": rm.Undo, "validate": rm.Validate}

// send makes one call; it may be used from any goroutine.
func (in invocation) send(phase string) response {
	s := in.env.suite
	ctx, cancel := context.WithTimeout(context.Background(), s.target.StepTimeout)
	defer cancel()
	body := []byte(in.payloads[0])
	if phase == "undo" {
		result := in.result
		if result == nil {
			result = []byte("null")
		}
		body = slices.Concat([]byte(`{"payload":`), body, []byte(`,"result":`), result, []byte("}"))
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.base+"/actions/"+in.target.Action+"/"+phase, bytes.NewReader(body))
	if err != nil {
		return response{Result: rm.Result{Reason: err.Error()}}
	}
	in.describe(req.Header, phase)
	if in.target.Key != "" && !in.unsigned {
		signature.Sign(req.Header, []signature.Key{in.env.key()}, signature.Subject{Key: in.key(phase), Action: in.target.Action}, time.Now(), body)
	}
	resp, err := s.client.Do(req)
	if err != nil {
		return response{Result: rm.Result{Reason: err.Error()}}
	}
	defer resp.Body.Close()
	received, err := io.ReadAll(io.LimitReader(resp.Body, rm.MaxAnswerBytes))
	if err != nil {
		return response{Result: rm.Result{Reason: err.Error()}}
	}
	return response{
		status: resp.StatusCode, body: string(received),
		Result: rmhttp.ReadAction(actionPhases[phase], resp.StatusCode, resp.Header.Get("Content-Type"), received),
	}
}

// describe sets the headers that the contract specifies.
func (in invocation) describe(h http.Header, phase string) {
	for name, value := range map[string]string{ // in any order: they are headers
		"Content-Type": "application/json", "Accept-Encoding": "identity", "Idempotency-Key": in.key(phase),
		"Assent-Transaction": in.id, "Assent-Branch": fmt.Sprint(in.number), "Assent-Service": in.target.Service,
		"Assent-Action": in.target.Action, "Assent-Cluster": in.env.suite.target.Cluster, "Assent-Token": in.token,
		"Assent-Term": strconv.FormatUint(in.term, 10), "Assent-Attempt": "1", "Assent-Shard": "0", "Assent-Shards": "1",
	} {
		h.Set(name, value)
	}
	if in.afterCommit {
		h.Set("Assent-When", "after_commit")
	}
	if in.forgotten != "" {
		h.Set("Assent-Forgotten-Below", in.forgotten)
	}
}

// maxActionAttempts bounds the attempts of one call.
const maxActionAttempts = 50

// deliver makes a call, and retries it after an indefinite response as the coordinator would. It also
// returns the number of attempts.
func (in invocation) deliver(phase string) (r response, attempts int) {
	for attempts = 1; ; attempts++ {
		r = in.send(phase)
		if r.Kind != rm.Indefinite || r.status != http.StatusServiceUnavailable || attempts == maxActionAttempts {
			return r, attempts
		}
		time.Sleep(time.Duration(attempts) * 2 * time.Millisecond)
	}
}

// must delivers a call whose response must be of the given kind, and returns the response.
func (in invocation) must(phase string, kind rm.Kind) response {
	in.env.Helper()
	r, _ := in.deliver(phase)
	in.env.check(r, phase, kind.String())
	return r
}

// race delivers calls of the given phases concurrently. It returns their responses in the same order,
// and the total number of attempts.
func (in invocation) race(phases ...string) (responses []response, attempts int) {
	responses = make([]response, len(phases))
	counts := make(chan int)
	for i, phase := range phases {
		go func() {
			var n int
			responses[i], n = in.deliver(phase)
			counts <- n
		}()
	}
	for range phases {
		attempts += <-counts
	}
	return responses, attempts
}

// tookEffect checks the effects after the given number of attempts of a do that succeeded.
func (in invocation) tookEffect(attempts int) {
	in.env.Helper()
	if !in.target.AtLeastOnce {
		in.effects(1)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), in.env.suite.target.StepTimeout)
	defer cancel()
	got, err := in.target.Effects(ctx, in.marker)
	if err != nil {
		in.env.Fatalf("count effects: %v", err)
	}
	if got < 1 || got > attempts {
		in.env.Fatalf("%d effects after %d attempts, want at least one, and at most one for each attempt", got, attempts)
	}
}
