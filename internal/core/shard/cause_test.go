package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/failure"
)

func TestHealthKeepsTheCauseOfAFailedPrepare(t *testing.T) {
	d := newSteady(t, 1)
	d.submit(d.id(0, 0, 1), nil, "a")
	d.pass(10)
	c := d.calls[0]
	d.step(&CallDone{ID: c.ID, Branch: c.Branch, Phase: c.Phase, Attempt: c.Attempt, Term: c.Term, Cause: failure.BadCertificate})
	if h := d.s.Health("a"); h.LastCause != failure.BadCertificate || h.PrepareCause != failure.BadCertificate {
		t.Errorf("health = %+v, want the call's cause", h)
	}
}

func TestHealthKeepsTheCauseOfAFailedMessage(t *testing.T) {
	m := newMailer(t, func(string, int) (CallDone, int64) { return CallDone{Cause: failure.NotGRPC}, 1 })
	m.post("hello")
	m.run(10)
	if h := m.sh.Health("m"); h.LastCause != failure.NotGRPC || h.MessageCause != failure.NotGRPC {
		t.Errorf("health = %+v, want the call's cause", h)
	}
}
