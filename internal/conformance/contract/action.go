package contract

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/remote"
	"github.com/assent-tx/assent/internal/protocol/signature"
)

// Action is the action under test. rmtest.ActionTarget describes the fields that it has too.
type Action struct {
	Name                     string
	Succeed, Refuse, Invalid Payload
	Throw, Swallow           Payload // as in Target
	Undo, AtLeastOnce        bool

	GRPC *rm.Action // nil for an HTTP action. It may have an undo without a tombstone, and then Undo is false
}

func (a *Action) hasUndo() bool { return a.Undo || a.GRPC != nil && a.GRPC.UndoURL != "" }

// actionCase is one case for actions.
type actionCase struct {
	name, doc string
	needs     []feature
	alone     bool
	run       func(e *actionEnv)
}

// actionEnv is the environment of one running actionCase.
type actionEnv struct {
	*env
	target *Action
}

// invocation is one action of one transaction, with the values to send in its calls.
type invocation struct {
	*branch
	target      *Action
	afterCommit bool
	unsigned    bool
	skew        time.Duration     // how far the signer's clock is ahead
	signedFor   string            // the action that the signature names, if it is another
	tamper      func(http.Header) // changes the headers after they are signed; may be nil
	result      []byte            // sent with an undo; nil means that the coordinator has not seen one
}

func (e *actionEnv) invocation(build func(string) json.RawMessage) invocation {
	return e.invocationAt(time.Now(), build)
}

func (e *actionEnv) invocationAt(at time.Time, build func(string) json.RawMessage) invocation {
	return invocation{branch: e.branchAt(at, build), target: e.target, afterCommit: !e.target.hasUndo()}
}

var actionPhases = map[string]rm.Phase{"do": rm.Do, "undo": rm.Undo, "validate": rm.Validate}

// send makes one attempt of a call; it may be used from any goroutine.
func (in invocation) send(phase string) response {
	if in.target.GRPC != nil {
		return in.sendGRPC(phase)
	}
	e, l := in.env, in.request(phase)
	a := e.exchange(e.suite.target.StepTimeout, http.MethodPost, l.url, l.header, l.body)
	if a.Reason == "" {
		a.Result = remote.ReadAction(actionPhases[phase], a.status, a.contentType, []byte(a.body))
	}
	return a
}

// request builds and signs an HTTP call.
func (in invocation) request(phase string) request {
	e := in.env
	body := []byte(in.payloads[0])
	if phase == "undo" {
		result := in.result
		if result == nil {
			result = []byte("null")
		}
		body = slices.Concat([]byte(`{"payload":`), body, []byte(`,"result":`), result, []byte("}"))
	}
	h := http.Header{}
	in.describe(h, phase)
	if signs.has(&e.suite.target) && !in.unsigned {
		subject := signature.Subject{Key: in.key(phase), Action: cmp.Or(in.signedFor, in.target.Name)}
		signature.Sign(h, []signature.Key{e.key()}, subject, time.Now().Add(in.skew), body)
	}
	if in.tamper != nil {
		in.tamper(h)
	}
	return request{url: e.url("actions/" + in.target.Name + "/" + phase), header: h, body: body}
}

// describe sets the headers that the contract specifies.
func (in invocation) describe(h http.Header, phase string) {
	for name, value := range map[string]string{ // in any order: they are headers
		"Content-Type": "application/json", "Idempotency-Key": in.key(phase),
		"Assent-Transaction": in.id, "Assent-Branch": fmt.Sprint(in.number), "Assent-Service": in.env.suite.target.Service,
		"Assent-Action": in.target.Name, "Assent-Cluster": in.cluster, "Assent-Token": in.token,
		"Assent-Term": strconv.FormatUint(in.term, 10), "Assent-Attempt": "1", "Assent-Shard": "0", "Assent-Shards": "1",
	} {
		h.Set(name, value)
	}
	if in.afterCommit {
		h.Set("Assent-When", "after_commit")
	}
	if in.identity != "" {
		h.Set("Assent-Identity", in.identity)
	}
	if in.forgotten != "" {
		h.Set("Assent-Forgotten-Below", in.forgotten)
	}
}

// deliver makes a call, and retries it while the service is overloaded. It also returns the number of attempts.
func (in invocation) deliver(phase string) (r response, attempts int) {
	r = retry(in.env.suite.target.StepTimeout, func() response {
		attempts++
		return in.send(phase)
	})
	return r, attempts
}

// try is like deliver, for a call to which 503 may be the right response.
func (in invocation) try(phase string) response {
	return retry(briefPatience, func() response { return in.send(phase) })
}

// denied delivers a call that must be rejected for its signature.
func (in invocation) denied(phase string) {
	r, _ := in.deliver(phase)
	in.env.checkDenied(r, phase)
}

// must delivers a call whose response must be of the given kind, and returns the response.
func (in invocation) must(phase string, kind rm.Kind) response {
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

// effects checks the number of effects. Unlike a prepared branch, an action has no reservations to count.
func (in invocation) effects(want int) { in.count("effects", in.env.suite.target.Effects, want) }

// rounds returns how often a case repeats a race. A gRPC method has no SDK that serializes duplicates, and one race can
// miss the short time between a handler's lookup of the key and its insert.
func (a *Action) rounds() int {
	if a.GRPC != nil {
		return 10
	}
	return 1
}

// tookEffect checks the effects after the given number of attempts of a do that succeeded.
func (in invocation) tookEffect(attempts int) {
	if !in.target.AtLeastOnce {
		in.effects(1)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), in.env.suite.target.StepTimeout)
	defer cancel()
	got, err := in.env.suite.target.Effects(ctx, in.marker)
	if err != nil {
		in.env.Fatalf("count effects: %v", err)
	}
	if got < 1 || got > attempts {
		in.env.Fatalf("%d effects after %d attempts, want at least one, and at most one for each attempt", got, attempts)
	}
}
