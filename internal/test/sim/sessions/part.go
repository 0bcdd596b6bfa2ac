package sessions

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/sim"
)

// part is a participant that stores lists in a database and follows the contract of
// docs/reference/participant-protocol.md. Work that is executed but not yet prepared is lost when it restarts.
type part struct {
	w     *World
	name  string
	items map[string][]item // by key, in the order in which the branches wrote them
	rows  map[txnid.ID]sim.Outcome
	open  map[txnid.ID]*branch
	terms map[txnid.ID]uint64 // highest term among a branch's calls; as durable as its row
	told  map[txnid.ID]bool   // branches whose results the client has received
	lives int

	results map[txnid.ID][][]byte // of the votes; as durable as their rows
	asked   map[txnid.ID]bool     // branches whose results the coordinator must request after the commit

	written, read, commuted map[string]fence
	reservations            map[int64]bool // the values of commuting appends
}

// OlderTerm is the reason with which a participant rejects a call from an older term.
const OlderTerm = "of an older term"

// fence is the greatest fencing token used on a key, with the transaction that used it.
type fence struct {
	token string
	by    txnid.ID
}

type item struct {
	value   int64
	txn     txnid.ID
	pending bool
}

// branch is an open local transaction.
type branch struct {
	name     string
	executed [][]byte
	digests  [][32]byte
	results  [][]byte
	items    []work
	position int // of the operation that has run last

	// The term and the attempt of the latest call that executed operations.
	term    uint64
	attempt uint32
}

type work struct {
	key   string
	value int64
}

// payload is the JSON encoding of one operation.
type payload struct {
	Append   bool   `json:"append,omitempty"`
	Key      string `json:"key"`
	Value    int64  `json:"value,omitempty"`
	Commutes bool   `json:"commutes,omitempty"`
	Position int    `json:"position"` // among the operations of the client's transaction
}

func newPart(w *World, name string) *part {
	return &part{
		w: w, name: name, items: map[string][]item{}, rows: map[txnid.ID]sim.Outcome{}, open: map[txnid.ID]*branch{},
		results: map[txnid.ID][][]byte{}, asked: map[txnid.ID]bool{},
		terms: map[txnid.ID]uint64{}, told: map[txnid.ID]bool{}, written: map[string]fence{}, read: map[string]fence{},
		commuted: map[string]fence{}, reservations: map[int64]bool{},
	}
}

// Row returns the durable state of a transaction's branch at a service.
func (w *World) Row(service string, id txnid.ID) sim.Outcome { return w.part(service).rows[id] }

// fenced checks that of two conflicting uses of a key, the later has the greater fencing token.
func (p *part) fenced(c *shard.Call, m *payload) {
	if p.w.opt.Trusting { // leave the detection to the history checkers
		return
	}
	after := []fence{p.written[m.Key]}
	if m.Append {
		after = append(after, p.read[m.Key])
	}
	if !m.Commutes {
		after = append(after, p.commuted[m.Key])
	}
	for _, f := range after {
		if f.by != c.ID && f.token >= c.Token {
			p.w.Fail("%s: %s uses %s with token %s, after %s with %s", p.name, c.ID, m.Key, c.Token, f.by, f.token)
		}
	}
	used := p.read
	if m.Commutes {
		used = p.commuted
	} else if m.Append {
		used = p.written
	}
	if used[m.Key].token < c.Token {
		used[m.Key] = fence{c.Token, c.ID}
	}
}

// sent checks a call as it is sent. A branch whose results the client has received must never be
// reopened, because it would be executed again without the client's knowledge.
func (p *part) sent(c *shard.Call) {
	if c.Phase == shard.PhaseExecute && !c.Opened && p.told[c.ID] {
		p.w.Fail("%s received execute for %s as a new branch, but the client already has results", p.name, c.ID)
	}
}

func (p *part) serve(c *shard.Call) *shard.CallDone {
	d := doneOf(c)
	if p.w.Chance(p.w.opt.RestartPct) {
		p.open = map[txnid.ID]*branch{}
		p.lives++
		d.Response, d.Reason = shard.Indefinite, "restarts"
		return d
	}
	if c.Term < p.terms[c.ID] {
		p.w.Hit(OldTerm)
		d.Response, d.Reason = shard.Indefinite, OlderTerm
		return d
	}
	p.terms[c.ID] = c.Term
	row := p.rows[c.ID]
	if c.Phase == shard.PhaseExecute {
		p.execute(c, row, d)
		return d
	}
	answer, next := row.Told(c.Phase)
	d.Response = answer
	if sim.Contradicts(c, answer) {
		p.w.Fail("%s of %s at %s, where it is %s", c.Phase, c.ID, p.name, row)
	}
	switch {
	case answer == shard.Indefinite:
		p.prepare(c, d)
	case answer == shard.ReportsCommitted:
		p.w.Hit(TooLate)
		p.asked[c.ID] = true
	case answer == shard.VoteYes, answer == shard.VoteReadOnly:
		p.repeatResults(c, row, d)
	case answer == shard.VoteNo:
		d.Reason = "ended"
	case c.Phase == shard.PhaseRollback:
		delete(p.open, c.ID)
	}
	if next != row {
		p.end(c.ID, next)
	}
	return d
}

// end commits or rolls back a prepared branch, or leaves a tombstone for one that has not arrived yet.
func (p *part) end(id txnid.ID, as sim.Outcome) {
	p.rows[id] = as
	for key, list := range p.items { // order does not matter: items are independent
		if as == sim.RolledBack {
			p.items[key] = slices.DeleteFunc(list, func(i item) bool { return i.txn == id })
			continue
		}
		for i := range list {
			if list[i].txn == id {
				list[i].pending = false
			}
		}
	}
}

func (p *part) execute(c *shard.Call, row sim.Outcome, d *shard.CallDone) {
	b := p.open[c.ID]
	n := 0
	if b != nil {
		n = len(b.executed)
	}
	first, last := int(c.First), int(c.First)+len(c.Operations)
	switch {
	case row != sim.Nothing:
		d.Response, d.Reason = shard.Refused, "ended"
		return
	case b == nil && (first > 0 || c.Opened) || b != nil && c.Execution != "" && c.Execution != b.name || first > n:
		d.Response = shard.Lost
		p.rows[c.ID] = sim.Refused // a lost execution ends the branch
		delete(p.open, c.ID)
		return
	case b != nil && first < n && last <= n:
		if b.digests[last-1] != c.Digest {
			p.w.Fail("%s received a retry of %s with different operations", p.name, c.ID)
		}
		d.Response, d.Results, d.Execution = shard.Executed, b.results[first:last], b.name
		return
	case first < n && (c.Term != b.term || c.Attempt >= b.attempt): // only a delayed call may have old and new operations
		p.w.Fail("%s received operations %d to %d of %s, but has already executed %d", p.name, first, last, c.ID, n)
	}
	if b == nil {
		b = &branch{name: string(rune('A'+p.lives%26)) + c.ID.String()[30:]}
		p.open[c.ID] = b
	}
	b.term, b.attempt = c.Term, c.Attempt
	for _, op := range c.Operations[n-first:] {
		var before [32]byte
		if len(b.digests) > 0 {
			before = b.digests[len(b.digests)-1]
		}
		b.digests = append(b.digests, chain(before, len(b.executed), op))
		b.executed = append(b.executed, op)
		b.results = append(b.results, p.run(c, b, op))
	}
	if b.digests[len(b.digests)-1] != c.Digest {
		p.w.Fail("%s received a digest that does not match the operations of %s", p.name, c.ID)
	}
	d.Response, d.Results, d.Execution = shard.Executed, b.results[first:last], b.name
}

func chain(before [32]byte, n int, op []byte) [32]byte {
	if n == 0 {
		return sha256.Sum256(op)
	}
	return sha256.Sum256(append(before[:], op...))
}

// run executes one operation in a branch. A read sees committed values, reservations and the branch's own appends.
func (p *part) run(c *shard.Call, b *branch, op []byte) []byte {
	var m payload
	if err := json.Unmarshal(op, &m); err != nil {
		p.w.Fail("%v", err)
	}
	p.fenced(c, &m)
	p.checkOrder(c, b, &m)
	if m.Append {
		b.items = append(b.items, work{m.Key, m.Value})
		if m.Commutes {
			return p.reserve(&m)
		}
		return fmt.Append(nil, m.Value)
	}
	list := []int64{}
	for _, i := range p.items[m.Key] {
		if !i.pending || p.reservations[i.value] {
			list = append(list, i.value)
		}
	}
	for _, i := range b.items {
		if i.key == m.Key {
			list = append(list, i.value)
		}
	}
	return fmt.Append(nil, strings.ReplaceAll(fmt.Sprint(list), " ", ","))
}

func (p *part) prepare(c *shard.Call, d *shard.CallDone) {
	if c.Own { // the client has not prepared it, and now never will
		p.w.Hit(OwnMissing)
		d.Response, d.Reason, p.rows[c.ID] = shard.VoteNo, "not prepared", sim.Refused
		return
	}
	b := p.open[c.ID]
	if b == nil {
		b = &branch{}
	}
	if len(b.executed) != int(c.Executed) || c.Execution != "" && c.Execution != b.name {
		d.Response = shard.Lost
		p.rows[c.ID] = sim.Refused
		delete(p.open, c.ID)
		return
	}
	if p.w.Chance(p.w.opt.NoPct) {
		d.Response, d.Reason = shard.VoteNo, "does not want to"
		p.rows[c.ID] = sim.Refused
		delete(p.open, c.ID)
		return
	}
	for _, op := range c.Operations {
		d.Results = append(d.Results, p.run(c, b, op))
	}
	p.results[c.ID] = d.Results
	for _, i := range b.items {
		p.items[i.key] = append(p.items[i.key], item{i.value, c.ID, !c.OnePhase})
	}
	delete(p.open, c.ID)
	d.Response = shard.VoteYes
	if len(b.items) == 0 && p.w.IntN(3) > 0 {
		d.Response = shard.VoteReadOnly
	}
	p.w.AuditPrepared(p.w.cluster.Home(c.ID), c.ID, c.Branch, p.name)
	p.rows[c.ID] = sim.Voted(d.Response, c.OnePhase)
	switch p.rows[c.ID] { //nolint:exhaustive // a refusal has returned above
	case sim.ReadOnly:
		p.w.Hit(ReadOnly)
	case sim.Committed:
		p.w.decides(c.ID)
		p.w.Hit(OnePhase)
	}
}

// audit checks that every stored value was committed and appears once, and that no branch is in doubt.
func (p *part) audit() {
	for id := range p.open { // order does not matter: there must be none
		p.w.Fail("%s: the local transaction of %s is still open", p.name, id)
	}
	seen := map[int64]bool{}
	for key, list := range p.items { // order does not matter: every item is checked
		for _, i := range list {
			switch {
			case i.pending:
				p.w.Fail("%s: %d in %s is still pending", p.name, i.value, key)
			case seen[i.value]:
				p.w.Fail("%s: duplicate value %d", p.name, i.value)
			case !p.w.cluster.Committed(i.txn):
				p.w.Fail("%s: value %d was written by uncommitted transaction %s", p.name, i.value, i.txn)
			}
			seen[i.value] = true
		}
	}
}
