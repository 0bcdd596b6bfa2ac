package contract

import (
	"bytes"
	"net/http"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/signature"
)

// signatureCases are the requirements for a participant that has a key.
var signatureCases = []branchCase{
	{name: "unsigned calls are refused", doc: signedDoc, needs: []feature{signs}, run: func(e *env) {
		e.deniesEach(func(http.Header, string, []byte) {})
	}},
	{name: "calls signed with another key are refused", doc: signedDoc, needs: []feature{signs}, run: func(e *env) {
		e.deniesEach(signing(0, otherKey()))
	}},
	{name: "calls changed after signing are refused", doc: signedDoc, needs: []feature{signs}, run: func(e *env) {
		e.deniesEach(func(h http.Header, key string, body []byte) {
			e.sign(h, key, bytes.Replace(body, []byte(`"term":5`), []byte(`"term":4`), 1))
		})
	}},
	{name: "the signed payload of an action is no call", doc: signedDoc, needs: []feature{signs}, run: func(e *env) {
		e.deniesEach(func(h http.Header, _ string, body []byte) {
			signature.Sign(h, []signature.Key{e.key()},
				signature.Subject{Key: conformance.NewID(time.Now()) + "/1/do", Action: "mail"}, time.Now(), body)
		})
	}},
	{name: "one good signature of two is enough", doc: signedDoc, needs: []feature{signs}, run: func(e *env) {
		b := e.branch(e.suite.target.Succeed)
		b.signed(signing(0, otherKey(), e.key())).expect("prepare", "yes")
		b.signed(signing(0, e.key(), otherKey())).expect("commit", "done")
		b.effects(1)
	}},
	{name: "a clock that is off leaves nothing in doubt", doc: signedDoc, needs: []feature{signs}, run: func(e *env) {
		for _, hour := range []time.Duration{-time.Hour, time.Hour} {
			for effects, phase := range []string{"rollback", "commit"} {
				b := e.branch(e.suite.target.Succeed)
				b.signed(signing(2*hour, e.key())).denied("prepare")
				b.signed(signing(hour*5/6, e.key())).expect("prepare", "yes")
				late := b.signed(signing(365*24*hour, e.key()))
				late.status("prepared")
				late.expect(phase, "done")
				b.effects(effects)
			}
		}
	}},
}

// signer adds a signature to a call with an Idempotency-Key.
type signer func(h http.Header, key string, body []byte)

// signing returns the signer of a coordinator whose clock is ahead by the given duration.
func signing(ahead time.Duration, keys ...signature.Key) signer {
	return func(h http.Header, key string, body []byte) {
		signature.Sign(h, keys, signature.Subject{Key: key}, time.Now().Add(ahead), body)
	}
}

func otherKey() signature.Key { return signature.NewClusterKey().Derive("other") }

func (e *env) key() signature.Key {
	key, _ := signature.ParseKey(e.suite.target.Key) // the caller has checked it
	return key
}

func (e *env) sign(h http.Header, key string, body []byte) {
	switch {
	case e.signer != nil:
		e.signer(h, key, body)
	case signs.has(&e.suite.target):
		signing(0, e.key())(h, key, body)
	}
}

// signed returns a copy of the branch whose calls are signed by s.
func (b *branch) signed(s signer) *branch {
	return b.with(func(c *branch) { c.env = &env{T: b.env.T, suite: b.env.suite, signer: s} })
}

func (b *branch) denied(phase string) {
	b.env.checkDenied(b.call(phase), phase)
}

func (e *env) checkDenied(a response, phase string) {
	if a.status != http.StatusUnauthorized && a.status != http.StatusForbidden && a.Cause != failure.SignatureRefused {
		e.Fatalf("%s returned %s; want 401 or 403, or gRPC's 7 or 16", phase, a)
	}
}

// deniesEach checks that every call signed by s is rejected and changes nothing.
func (e *env) deniesEach(s signer) {
	b := e.branch(e.suite.target.Succeed)
	bad := b.signed(s)
	if e.suite.target.Execute {
		bad.with(func(c *branch) { c.last = 1 }).denied("execute")
	}
	bad.denied("prepare")
	bad.denied("rollback")
	b.status("unknown")
	b.expect("prepare", "yes")
	if !e.suite.target.NoStatus {
		bad.denied("status")
	}
	bad.denied("commit")
	b.expect("rollback", "done")
	b.effects(0)
}
