package rm

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestStatusURLIsBlamedUnlessAnotherProgramResponds(t *testing.T) {
	lost, done := Result{Kind: Contradicts, Outcome: OutcomeUnknown}, Result{Kind: Done}
	foreign := Misdirected(&done, "it lacks the header")
	notFound := Result{Reason: "status 404", Responded: true, Cause: failure.NotFound}
	for want, c := range map[failure.Cause][2]*Result{
		failure.StatusNotFound: {&lost, &notFound},
		failure.WrongResponder: {&foreign, &notFound},
		"":                     {&lost, {Reason: "status 500", Responded: true}},
	} {
		if r := Settled(Commit, c[0], c[1]); r.Kind != Indefinite || !r.Responded || r.Cause != want || wire.ParseCause(r.Reason) != want {
			t.Errorf("result = %+v, want a failed attempt with a response and the cause %q", r, want)
		}
	}
}

func TestBadCertificateOfTheStatusURLIsTheCause(t *testing.T) {
	status := Failed(failure.BadCertificate, "x509: certificate signed by unknown authority")
	for _, first := range []Result{{Kind: Contradicts, Outcome: OutcomeUnknown}, Failed(failure.Other, "status 409")} {
		if r := Settled(Commit, &first, &status); r.Cause != failure.BadCertificate {
			t.Errorf("after %+v: result = %+v, want a bad certificate", first, r)
		}
	}
}
