package shard

import (
	"github.com/assent-tx/assent/internal/mutant"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
)

// Whoever begins a transaction owns it (docs/PROTOCOL.md, Owners). A request is checked before it has
// any effect, against the record or the BEGIN that is on its way. If there is neither, what the
// request proposes is ahead of every BEGIN in the log, and changes no transaction of another. But one
// may have begun by the time of the answer, so that is checked, too.

// Caller is who makes a request. Without a name there is no login, and no owner keeps it out.
type Caller struct {
	Name    string
	Others  bool   // may read and roll back transactions of others
	Orphans bool   // may roll back only ids that never began
	Reason  string // for the audit trail
}

// As is a request with its caller. Token is that of the request.
type As struct {
	Token   Token
	Caller  Caller
	Request Event
}

func (*As) event() {}

// origin is whether an id has begun, and by whom.
type origin struct {
	begun bool
	owner string
}

// excludes reports whether the transaction is another's.
func (o origin) excludes(name string) bool { return name != "" && o.owner != "" && o.owner != name }

// originOf is what the record of an id says, or will when it is applied.
func (s *Shard) originOf(id txnid.ID) origin {
	if t := s.st.Get(id); t != nil {
		return origin{!t.NeverBegun, t.Owner}
	}
	if mutant.On("owner-only-once-applied") {
		return origin{}
	}
	return s.unrecorded[id]
}

func (s *Shard) as(ev *As) {
	if err := s.keepsOut(ev); err != nil {
		s.refuse(ev.Token, err)
		return
	}
	s.caller = ev.Caller
	s.take(ev.Request)
	s.caller = Caller{}
}

// keepsOut refuses a request that its caller may not make, or returns nil.
func (s *Shard) keepsOut(ev *As) *reason.Error {
	c := &ev.Caller
	if len(c.Name) > txn.MaxNameBytes { // cut short it could be another's
		return reason.New(reason.PermissionDenied, "give the identity a shorter name", "the caller's name has %d bytes; at most %d are accepted", len(c.Name), txn.MaxNameBytes)
	}
	var id txnid.ID
	open := false
	switch q := ev.Request.(type) {
	case *Submit:
		id = q.ID
	case *Enlist:
		id, open = q.ID, q.Keyed
	case *Seal:
		id = q.ID
	case *Heartbeat:
		id = q.ID
	case *Get:
		id, open = q.ID, c.Others
	case *Rollback:
		if c.Orphans && s.originOf(q.ID).begun {
			return notOwner(q.ID)
		}
		id, open = q.ID, c.Others
	default: // of operators, or about no transaction: the role alone decides
		open = true
	}
	switch {
	case open:
	case s.originOf(id).excludes(c.Name):
		return notOwner(id)
	case s.st.Get(id) == nil:
		s.unchecked[ev.Token] = c.Name
	}
	return nil
}

// checkAnswer withholds a transaction that another has begun since the request was taken.
func (s *Shard) checkAnswer(r *Reply) {
	name, ok := s.unchecked[r.Token]
	if !ok {
		return
	}
	delete(s.unchecked, r.Token)
	if r.View != nil && (origin{owner: r.View.Txn.Owner}).excludes(name) && !mutant.On("answer-ignores-owner") {
		*r = Reply{Token: r.Token, Err: notOwner(r.View.Txn.ID)}
	}
}

func notOwner(id txnid.ID) *reason.Error {
	return reason.New(reason.NotOwner, "use the identity that began it; others can only add steps, by step_key", "transaction %s was begun by another identity", id)
}
