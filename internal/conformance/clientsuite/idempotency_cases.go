package clientsuite

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
)

const (
	keysFeature = "idempotency_keys"
	keyInUse    = "IDEMPOTENCY_KEY_IN_USE"
)

// keyed gives a request a new idempotency key, which trimming, normalizing or another encoding would change.
func keyed(r *request) *request {
	r.IdempotencyKey = new(" Order/Zoe\u0308 😀/" + newMarker())
	return r
}

func idempotencyCases() []clientCase {
	both := []styleCase{
		{name: "a key in use is a rejection in the end", run: (*scene).playKeyInUse},
		{name: "a duplicate waits for a holder that commits", run: func(s *scene, y style) { s.playOpenHolder(y, committed, replayed) }},
		{name: "a duplicate runs after a holder that aborts", run: func(s *scene, y style) { s.playOpenHolder(y, aborted, committed) }},
		{name: "a duplicate is replayed", run: func(s *scene, y style) {
			r := keyed(y.transfer(s))
			equal(s, "the transaction's key", s.get(s.play(r, committed).ID).IdempotencyKey, *r.IdempotencyKey)
			before := len(s.requests(""))
			equal(s, "tries", s.play(r, replayed).Tries, 0)
			for _, x := range s.requests("")[before:] {
				// The first call may have abandoned a heartbeat or a wait for completion that arrives only now.
				late := x.id == s.transactions()[0] && (x.kind == heartbeatRequest || member(x.body, "wait") == "completed")
				if x.transactional() && x.kind != y.opens && x.kind != getRequest && !late {
					s.Fatalf("the client sent a %s request after the replay", x.kind)
				}
			}
		}},
		{name: "a resent request is not its own duplicate", run: func(s *scene, y style) {
			s.inject(once(y.opens, (*exchange).loseResponse))
			s.play(keyed(y.transfer(s)), committed)
		}},
		{name: "another key's holder is not a replay", run: func(s *scene, y style) {
			s.inject(once(y.opens, func(x *exchange) *reply {
				r := plain(http.StatusOK, "application/json",
					fmt.Sprintf(`{"id":%q,"state":"committed","replayed":true,"idempotency_key":"other"}`, conformance.NewID(time.Now())))
				r.header.Set("Assent-Cluster", s.cluster)
				return r
			}))
			s.play(keyed(y.transfer(s)), unknown, thrown, committed)
		}},
		{name: "an invalid key is not dropped", run: func(s *scene, y style) {
			for _, key := range []string{"", strings.Repeat("é", 128)} {
				r := y.transfer(s)
				r.IdempotencyKey = &key
				s.play(r, rejected, thrown)
			}
		}},
		{name: "an unsupported key is not dropped", run: func(s *scene, y style) {
			s.inject(func(x *exchange) *reply {
				if member(x.body, "idempotency_key") != "" {
					return x.reject(http.StatusBadRequest, "UNKNOWN_FIELD", "field", "idempotency_key")
				}
				return x.forward()
			})
			equal(s, "the reason", s.play(keyed(y.transfer(s)), rejected).Reason, "UNKNOWN_FIELD")
		}},
	}
	for i := range both {
		both[i].doc, both[i].also = keysDoc, keysFeature
	}
	needs := []string{"run", keysFeature}
	return append(inBothStyles(both),
		clientCase{
			name:  "submit: a duplicate with reordered members is replayed",
			doc:   keysDoc,
			needs: []string{"submit", keysFeature},
			run: func(s *scene) {
				op := s.op(bank)
				r := keyed(submit(op, s.op(shop)))
				op.Payload.Data = json.RawMessage(`{"item":"book","price":{"amount":30,"currency":"EUR"}}`)
				s.play(r, committed)
				op.Payload.Data = json.RawMessage(`{"price":{"currency":"EUR","amount":30},"item":"book"}`)
				s.play(r, replayed)
			},
		},
		clientCase{name: "run: a key is not dropped after a conflict", doc: keysDoc, needs: needs, run: func(s *scene) {
			r := keyed(run(step{Defer: s.op(bank)}, step{Defer: s.scripted(s.op(shop), script{conflicts: 1})}))
			equal(s, "tries", s.play(r, committed).Tries, 2)
			s.play(r, replayed)
		}},
		clientCase{
			name:  "run: a duplicate waits briefly for the holder's participants",
			doc:   keysDoc,
			needs: needs,
			run:   (*scene).playCommittingHolder,
		},
	)
}

// playOpenHolder makes a call twice, and lets the first one end only after a wait of the second has timed out.
func (s *scene) playOpenHolder(y style, first, second string) {
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	how := script{before: hold("prepare", released)}
	if first == aborted {
		how.conflicts = 1
	}
	r := keyed(y.request(s.op(bank), s.scripted(s.op(shop), how)))
	if y.feature == "run" {
		r.Tries = 1
	}
	holder := s.send(r)
	if !conformance.Poll(s.world.timeout, func() bool {
		ids := s.transactions()
		return len(ids) > 0 && s.get(ids[0]).State == "preparing"
	}) {
		s.Fatalf("the first call has not requested its commit")
	}
	id := s.transactions()[0]
	equal(s, "the holder's key", s.get(id).IdempotencyKey, *r.IdempotencyKey)
	s.inject(func(x *exchange) *reply {
		if x.kind != y.opens || x.id == id {
			return x.forward()
		}
		defer release()
		s.inject((*exchange).forward)
		return x.forwardWith(http.Header{"Assent-Timeout": {"300ms"}})
	})
	got := s.ask(r, second)
	s.await(holder, first)
	s.judge(got)
}

// playKeyInUse rejects every attempt until the client's deadline.
func (s *scene) playKeyInUse(y style) {
	s.inject(func(x *exchange) *reply {
		if x.kind != y.opens {
			return x.forward()
		}
		r := x.reject(http.StatusConflict, keyInUse)
		r.header.Set("Retry-After", "1")
		return r
	})
	// On a busy machine, the deadline may cut off an attempt. The call is then repeated with more time.
	for deadline := 1500 * time.Millisecond; ; deadline += time.Second {
		r := keyed(y.transfer(s))
		r.DeadlineMs = deadline.Milliseconds()
		got := s.play(r, rejected, unknown, thrown)
		if got.Outcome == rejected && got.Reason == keyInUse {
			return
		}
		if deadline > min(10*time.Second, s.world.timeout) {
			s.Fatalf("the outcome is %q with the reason %q; want %q with %s", got.Outcome, got.Reason, rejected, keyInUse)
		}
	}
}

// playCommittingHolder replays a transaction that one service has not applied yet.
func (s *scene) playCommittingHolder() {
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	defer release()
	r := keyed(run(step{Defer: s.op(bank)}, step{Defer: s.scripted(s.op(shop), script{before: hold("commit", released)})}))
	id := s.ask(r, committed).ID
	equal(s, "the holder's key", s.get(id).IdempotencyKey, *r.IdempotencyKey)
	// On a busy machine, the brief wait may be over when the replay arrives. So a slow call counts for less.
	for patience := 30; patience > 0; patience-- {
		began := time.Now()
		got := s.ask(r, replayed)
		if time.Since(began) < 500*time.Millisecond {
			patience -= 5
		}
		if slices.ContainsFunc(s.requests(getRequest), func(x *exchange) bool { return x.id == id }) {
			release()
			s.judge(got)
			return
		}
	}
	s.Fatalf("the client did not look up the holder, so its caller might not see the holder's writes")
}
