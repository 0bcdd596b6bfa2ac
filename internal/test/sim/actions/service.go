package actions

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// service is a participant that supports both prepared branches and actions. It follows the contract
// modelled in internal/test/sim.
type service struct {
	w    *world
	name string
	// sdk is set for a service that leaves tombstones and forgets rows below the watermark. Other services
	// only store the idempotency key of each call.
	sdk      bool
	silentUs int64 // it does not respond until this time
	downUs   int64 // it rejects connections until this time
	poisoned bool  // a poison message has failed at this service
	rows     map[ref]*row
	below    txnid.ID        // watermark: actions with lower ids are forgotten and their calls rejected
	using    map[string]*job // by key: the last job that used it
}

// ref identifies a branch.
type ref struct {
	id     txnid.ID
	branch uint32
}

type row struct {
	outcome sim.Outcome
	effects int    // number of times the action was executed
	result  []byte // the result that the action returned
}

func newService(w *world, index int) *service {
	return &service{w: w, name: fmt.Sprintf("s%d", index), sdk: index%2 == 1, rows: map[ref]*row{}, using: map[string]*job{}}
}

func (w *world) service(name string) *service {
	for _, s := range w.services {
		if s.name == name {
			return s
		}
	}
	w.Fail("no service %s", name)
	return nil
}

// hush makes the service unresponsive for a random time.
func (s *service) hush(meanUs int64) {
	s.w.Hit(Silent)
	s.silentUs = s.w.NowUs() + s.w.Around(meanUs)
}

func (s *service) silent() bool { return !s.w.healed && s.w.NowUs() < s.silentUs }

// intercept returns the response to a call that fails before it reaches the service.
func (s *service) intercept(c *shard.Call) (d shard.CallDone, intercepted bool) {
	w := s.w
	if !w.healed && w.NowUs() < s.downUs {
		return shard.CallDone{Reason: "connection refused", Undelivered: true}, true
	}
	if c.Phase != shard.PhaseDo {
		return d, false
	}
	p := &w.byID[c.ID].parts[c.Branch]
	retry := p.sent
	p.sent = true
	switch {
	case w.healed:
	case p.poison && !s.hangsOn(c):
		s.poisoned = true
		return shard.CallDone{Reason: "status 429", RetryAfterUs: w.UpTo(20 * second)}, true
	case retry && p.kind != txn.Check && w.Chance(w.opt.GatewayPct):
		return shard.CallDone{Response: shard.Refused, Reason: "the gateway refuses"}, true
	}
	return d, false
}

// hangsOn reports whether a call is for a poison message that gets no response. Half of all poison
// messages hang like this; the others fail with an error.
func (s *service) hangsOn(c *shard.Call) bool {
	return !s.w.healed && s.w.byID[c.ID].parts[c.Branch].poison && c.Branch%2 == 0
}

func (s *service) row(id txnid.ID, branch uint32) *row {
	r := s.rows[ref{id, branch}]
	if r == nil {
		r = &row{}
		s.rows[ref{id, branch}] = r
	}
	return r
}

func (s *service) serve(c *shard.Call) (d shard.CallDone) {
	if c.Phase == shard.PhaseDo || c.Phase == shard.PhaseUndo {
		return s.act(c)
	}
	j := s.w.byID[c.ID]
	p, r := &j.parts[c.Branch], s.row(c.ID, c.Branch)
	answer, next := r.outcome.Told(c.Phase)
	switch {
	case sim.Contradicts(c, answer) && !p.byHand:
		s.w.Fail("%s of %s, which is %s there", c.Phase, s.w.name(c.ID, c.Branch), r.outcome)
	case c.Phase == shard.PhasePrepare && answer == shard.Indefinite:
		answer = sim.Pick(s.w.Dice, shard.VoteYes, shard.VoteYes, shard.VoteYes, shard.VoteReadOnly)
		if p.refuses {
			answer = shard.VoteNo
		}
		next = sim.Voted(answer, false)
		p.votedYes = p.votedYes || answer != shard.VoteNo
		if next == sim.Prepared {
			if !j.forked { // otherwise a restore may have lost the record
				s.w.AuditPrepared(s.w.log.tip, c.ID, c.Branch, c.Service)
			}
			s.use(j, p)
			s.mayBreak(p, r)
		}
	}
	r.outcome = next
	return shard.CallDone{Response: answer, Reason: "says " + answer.String()}
}

// mayBreak occasionally ends a prepared branch unilaterally, violating the contract.
func (s *service) mayBreak(p *part, r *row) {
	if !s.w.healed && s.w.Chance(s.w.opt.BreakPct) {
		s.w.At(s.w.Around(2*ms), func() {
			if r.outcome == sim.Prepared {
				r.outcome, p.byHand = sim.Pick(s.w.Dice, sim.Committed, sim.RolledBack), true
			}
		})
	}
}

func (s *service) act(c *shard.Call) (d shard.CallDone) {
	w := s.w
	if s.sdk {
		s.forget(c.Forgotten)
		if c.ID.Less(s.below) {
			return shard.CallDone{Reason: "forgotten"}
		}
	}
	j := w.byID[c.ID]
	p, r := &j.parts[c.Branch], s.row(c.ID, c.Branch)
	answer, next := r.outcome.Acted(c.Phase)
	switch {
	case c.Phase == shard.PhaseUndo:
		if r.outcome == sim.Nothing {
			if !s.sdk {
				w.Fail("undo of %s preceded its do at a service without tombstones", w.name(c.ID, c.Branch))
			}
			w.Hit(Tombstone)
		}
		if r.outcome == sim.Done {
			if p.unusable && c.Result == nil {
				w.Hit(Unusable)
			} else if !bytes.Equal(c.Result, r.result) && !(s.sdk && c.Result == nil) {
				w.Fail("undo of %s carries result %s, want %s", w.name(c.ID, c.Branch), c.Result, r.result)
			}
			w.Hit(Undone)
		}
	case r.outcome == sim.Undone:
		w.Hit(LateDo)
	case answer == shard.Indefinite && p.kind == txn.Check:
		answer, next = j.checked()
	case answer == shard.Indefinite && p.refuses && p.kind == txn.Retriable:
		p.refuses = w.Chance(50) // a retriable action must not be refused, so the coordinator retries
		answer = shard.Refused
	case answer == shard.Indefinite && p.refuses:
		answer, next = shard.Refused, sim.Refused
	case answer == shard.Indefinite:
		answer, next = shard.Executed, sim.Done
		r.effects++
		r.result = fmt.Appendf(nil, `"%d of %s"`, w.Made(), w.name(c.ID, c.Branch))
		if p.kind == txn.Undoable {
			s.use(j, p)
		} else {
			w.Hit(Delivered)
			if s.poisoned && !w.healed {
				w.Hit(Overtaken)
			}
		}
	}
	if next != r.outcome {
		w.Line("%s: %s is %s", s.name, w.name(c.ID, c.Branch), next)
	}
	r.outcome = next
	d = shard.CallDone{Response: answer, Reason: "says " + answer.String(), Definite: s.sdk && answer == shard.Refused}
	if answer == shard.Executed {
		d.Results, d.Unmasked, d.Unusable = [][]byte{[]byte(`"masked"`)}, r.result, p.unusable
		d.Checked, d.Dropped = s.sdk, "note"
	}
	return d
}

// forget advances the watermark, below which actions are never called again. The rows stay for the audit.
func (s *service) forget(below txnid.ID) {
	if !s.below.Less(below) {
		return
	}
	s.below = below
	for at := range s.rows { // order does not matter: rows are independent
		if at.id.Less(below) && s.w.byID[at.id].parts[at.branch].kind != 0 {
			s.w.Hit(Forgotten)
			s.w.audit.forgets(at, s.rows[at])
		}
	}
}

// use is called when a branch does work under a lock. It checks that no other transaction is still using
// the key.
func (s *service) use(j *job, by *part) {
	key := by.key
	if key == "" || by.byHand { // the keys of a branch ended outside the protocol may be released already
		return
	}
	if o := s.using[key]; o != nil && o != j {
		for i := range o.parts {
			if o.parts[i].service == s && !s.w.audit.over(o, i) {
				s.w.Fail("%s executed %s on key %s before %s ended", s.name, s.w.short(j.id.String()), key, s.w.name(o.id, uint32(i)))
			}
		}
	}
	s.using[key] = j
	prepared, acting := false, false
	for i := range j.parts {
		if p := &j.parts[i]; p.service == s && p.key != "" {
			prepared, acting = prepared || p.kind == 0, acting || p.kind == txn.Undoable
		}
	}
	if prepared && acting {
		s.w.Hit(TwoAtService)
	}
}

// name is the human-readable name of a branch, such as t1/2. It is formatted only when printed.
type name struct {
	w      *world
	id     txnid.ID
	branch uint32
}

func (w *world) name(id txnid.ID, branch uint32) name { return name{w, id, branch} }

func (n name) String() string { return fmt.Sprintf("%s/%d", n.w.short(n.id.String()), n.branch+1) }

// short wraps text so that it prints with t1 in place of the first job's id, and so on.
func (w *world) short(text string) short { return short{w, text} }

type short struct {
	w    *world
	text string
}

func (s short) String() string {
	for i, j := range s.w.jobs {
		s.text = strings.ReplaceAll(s.text, j.id.String(), fmt.Sprintf("t%d", i+1))
	}
	return s.text
}
