package steady

import (
	"fmt"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// service is a participant that follows the contract of docs/reference/participant-protocol.md.
type service struct {
	w      *world
	index  int
	name   string
	home   int   // the lock shard of its keys
	backUs int64 // when it became responsive again

	generation uint64 // of its registration

	rows  map[txnid.ID]sim.Outcome
	below []txnid.ID        // by shard: transactions with lower ids have ended and their rows are deleted
	using map[string][]*job // jobs that are prepared and not yet ended, by groupOf their key
	token map[string]token  // by key: the greatest fencing token of a write
}

type token struct {
	text string
	by   txnid.ID
}

func newService(w *world, index int) *service {
	name := fmt.Sprintf("s%d", index)
	return &service{
		w: w, index: index, name: name, generation: 1, home: int(txn.LockShard(name, "", 1, uint32(w.opt.Shards))),
		rows: map[txnid.ID]sim.Outcome{}, below: make([]txnid.ID, w.opt.Shards), using: map[string][]*job{}, token: map[string]token{},
	}
}

// register adds the services to the registry. Only a restore needs that: it treats an unregistered service as removed.
func (w *world) register() {
	w.pass(10 * ms) // shard 0 starts to lead
	for _, s := range w.services {
		w.nodes[0].ask(func(t shard.Token) shard.Event {
			return &shard.PutService{Token: t, Service: &txn.Service{Name: s.name, Capabilities: txn.OnePhase}}
		}, func(r *shard.Reply) {
			if r == nil || r.Err != nil {
				w.Fail("register %s: %+v", s.name, r)
			}
			s.generation = r.Service.Service.Generation
		})
	}
	w.pass(50 * ms)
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

func (s *service) serve(c *shard.Call) (d shard.CallDone) {
	j := s.w.jobs[c.ID]
	if j == nil {
		s.w.Fail("%s received %s for unknown transaction %s", s.name, c.Phase, c.ID)
	}
	s.forget(c)
	row := s.rows[c.ID]
	answer, next := row.Told(c.Phase)
	switch {
	case c.Phase == shard.PhaseExecute:
		s.w.Fail("unexpected execute of one-shot transaction %s", c.ID)
	case sim.Contradicts(c, answer):
		s.w.Fail("%s of %s at %s, where it is %s", c.Phase, c.ID, s.name, row)
	case c.Phase == shard.PhaseRollback && s.hasForgotten(c.ID): // a superseded call, which finds nothing to roll back
	case next != row:
		s.end(c.ID, j, next)
	case answer == shard.Indefinite:
		answer = s.prepare(c, j)
	}
	d.Response = answer
	return d
}

// hasForgotten reports whether the service has deleted a transaction's row, and the transaction has ended at its home.
func (s *service) hasForgotten(id txnid.ID) bool {
	home := s.w.nodes[id.Shard(uint32(s.w.opt.Shards))]
	if !id.Less(s.below[home.index]) || home.Shard == nil {
		return false
	}
	t := home.Shard.State().Get(id)
	return t == nil || t.Status.Ended()
}

func (s *service) prepare(c *shard.Call, j *job) shard.ResponseKind {
	if c.ID.Less(s.below[c.ID.Shard(uint32(s.w.opt.Shards))]) {
		return shard.VoteNo // a late prepare of a transaction that ended long ago
	}
	mine := j.at(s)
	for _, o := range s.using[groupOf(mine.Key)] {
		if n := o.at(s); (mine.Mode != lock.S || n.Mode != lock.S) && overlap(mine.Key, n.Key) {
			s.w.Fail("%s executed %s on %s while %s holds %s", s.name, c.ID, mine.Key, o.id, n.Key)
		}
	}
	if j.readOnly {
		return shard.VoteReadOnly
	}
	if t := s.token[mine.Key]; t.by != c.ID && t.text >= c.Token {
		s.w.Fail("%s writes %s for %s with token %s, after %s with %s", s.name, mine.Key, c.ID, c.Token, t.by, t.text)
	}
	s.token[mine.Key] = token{c.Token, c.ID}
	if c.OnePhase {
		s.end(c.ID, j, sim.Committed)
		return shard.VoteYes
	}
	s.rows[c.ID] = sim.Prepared
	group := groupOf(mine.Key)
	s.using[group] = append(s.using[group], j)
	return shard.VoteYes
}

func (s *service) end(id txnid.ID, j *job, as sim.Outcome) {
	s.rows[id] = as
	group := groupOf(j.at(s).Key)
	s.using[group] = slices.DeleteFunc(s.using[group], func(o *job) bool { return o == j })
	if len(s.using[group]) == 0 {
		delete(s.using, group)
	}
	if as == sim.Committed {
		j.committed++
	} else {
		j.rolledBack++
	}
	if j.committed > 0 && j.rolledBack > 0 {
		s.w.Fail("%s has committed at %d services and was rolled back at %d", id, j.committed, j.rolledBack)
	}
}

// forget deletes the rows below the call's watermark, which the coordinator will never need again.
func (s *service) forget(c *shard.Call) {
	home := c.ID.Shard(uint32(s.w.opt.Shards))
	if !s.below[home].Less(c.Forgotten) {
		return
	}
	s.below[home] = c.Forgotten
	for id, row := range s.rows { // order does not matter: rows are independent
		if id.Shard(uint32(s.w.opt.Shards)) != home || !id.Less(c.Forgotten) {
			continue
		}
		if row.InDoubt() {
			s.w.Fail("%s may forget ids below %s, but is in doubt about %s", s.name, c.Forgotten, id)
		}
		delete(s.rows, id)
	}
}

// at returns the lock that a job needs at a service.
func (j *job) at(s *service) lock.Need { return j.needs[slices.Index(j.services, s)] }

// groupOf returns the group component of a key. Keys can conflict only within one group.
func groupOf(key string) string {
	parts := strings.SplitN(key, "/", 3)
	return parts[1]
}

func overlap(a, b string) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	return strings.HasPrefix(b, a) && (len(a) == len(b) || b[len(a)] == '/')
}
