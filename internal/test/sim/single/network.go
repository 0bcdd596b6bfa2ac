package single

import "github.com/assent-tx/assent/internal/core/shard"

// noConnection is the failure reason of a call that certainly did not reach the participant.
const noConnection = "no connection"

// send delivers a call to its participant. The call may be lost, duplicated, reordered or delayed by
// minutes, so it can arrive after the caller has timed out.
func (w *world) send(o *outgoing) {
	p := w.part(o.call.Service)
	if p.down && p.life%2 == 0 { // the host is up and rejects the connection
		w.At(w.delay(), func() { o.done(shard.Indefinite, noConnection) })
		return
	}
	copies := w.copies()
	for range copies {
		w.flying++
		w.At(w.delay(), func() {
			w.flying--
			p.receive(o)
		})
	}
}

// respond delivers a response to the caller, over the same unreliable network.
func (w *world) respond(o *outgoing, answer shard.ResponseKind, why string) {
	copies := w.copies()
	if copies == 0 && o.call.OnePhase && answer == shard.VoteYes {
		w.Hit(OnePhaseAnswerLost)
	}
	for range copies {
		w.flying++
		w.At(w.delay(), func() {
			w.flying--
			o.done(answer, why)
		})
	}
}

func (w *world) copies() int {
	switch {
	case w.healed:
		return 1
	case w.Chance(w.opt.LossPct):
		return 0
	case w.Chance(w.opt.DupPct):
		return 2
	}
	return 1
}

func (w *world) delay() int64 {
	if !w.healed && w.Chance(w.opt.LatePct) {
		return w.UpTo(w.opt.LateUs)
	}
	d := w.opt.DelayUs
	if w.healed {
		d = min(d, w.opt.CallTimeoutUs/4)
	}
	return 50 + w.UpTo(d)
}

func (w *world) part(name string) *participant {
	for _, p := range w.parts {
		if p.name == name {
			return p
		}
	}
	w.Fail("no participant %s", name)
	return nil
}
