package linear

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// Mode is a lock mode.
type Mode uint8

// The lock modes. An update lock can be granted while readers hold the key, but later readers wait for it.
// Two update locks exclude each other. Commute is compatible only with itself.
const (
	Shared Mode = 1 << iota
	Update
	Exclusive
	Commute
)

func (m Mode) String() string {
	var all []string
	for i, name := range []string{"shared", "update", "exclusive", "commute"} {
		if m&(1<<i) != 0 {
			all = append(all, name)
		}
	}
	return strings.Join(all, "+")
}

// with returns the mode that a holder of m, which is 0 for none, has once it is also granted n.
func (m Mode) with(n Mode) Mode {
	if m != 0 && m != n && (m == Commute || n == Commute) {
		return Exclusive
	}
	return max(m, n)
}

// beside reports whether m can be granted while another transaction holds n.
func (m Mode) beside(n Mode) bool {
	return m < Exclusive && n == Shared || m == Commute && n == Commute
}

// Locks records the lock grants that clients observed. It is safe for concurrent use. The zero value is
// ready to use.
type Locks struct {
	clock
	grants []grant
	ends   map[string]*ending // by transaction
}

type grant struct {
	id, key     string
	mode        Mode
	call, reply int64
}

type ending struct {
	call, reply int64
	committed   bool
}

// Acquire records a transaction's request for a key. Call it before sending the request, and call granted
// after the response confirms the lock. A request that is never confirmed is ignored.
func (l *Locks) Acquire(id, key string, m Mode) (granted func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now++
	at := len(l.grants)
	l.grants = append(l.grants, grant{id, key, m, l.now, never})
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.now++
		l.grants[at].reply = l.now
	}
}

// End records a request to commit or roll back a transaction. Call it before sending the request. A
// transaction that commits holds its keys at least until then. One that aborts may do so spontaneously, at
// any time after its last grant.
func (l *Locks) End(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now++
	e := l.ending(id)
	e.call = min(e.call, l.now)
}

// Ended records that the client has received the transaction's outcome.
func (l *Locks) Ended(id string, committed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now++
	e := l.ending(id)
	e.committed, e.reply = committed, min(e.reply, l.now)
}

func (l *Locks) ending(id string) *ending {
	if l.ends == nil {
		l.ends = map[string]*ending{}
	}
	e := l.ends[id]
	if e == nil {
		e = &ending{call: never, reply: never}
		l.ends[id] = e
	}
	return e
}

// Granted returns the number of lock grants that clients observed.
func (l *Locks) Granted() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range l.grants {
		if g.reply != never {
			n++
		}
	}
	return n
}

// Check returns the keys that two transactions held at the same time in conflicting modes.
func (l *Locks) Check() []Problem {
	return search(l.operations(), model{lockModel, lockTiming})
}

func (l *Locks) operations() (operations []operation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	granted := map[string][]grant{} // by transaction
	for _, g := range l.grants {
		if g.reply != never {
			granted[g.id] = append(granted[g.id], g)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(granted)) {
		from, to := int64(0), int64(never) // the interval in which the transaction ended
		for _, g := range granted[id] {
			from = max(from, g.call)
		}
		if e := l.ends[id]; e != nil {
			to = e.reply
			if e.committed {
				from = e.call
			}
		}
		operations = append(operations, uses(granted[id], from, to)...)
	}
	return operations
}

// uses returns the lock operations of a transaction that ended between from and to.
func uses(granted []grant, from, to int64) (operations []operation) {
	grants := map[string]int{} // by key
	for _, g := range granted {
		if g.call >= from && grants[g.key] == 0 {
			// The transaction may have ended right after this grant, so it held the key for only an instant
			// as far as the history shows.
			operations = append(operations, operation{g.key, use{id: g.id, mode: g.mode, what: once}, nil, g.call, g.reply})
			continue
		}
		operations = append(operations, operation{g.key, use{id: g.id, mode: g.mode, what: gets}, nil, g.call, g.reply})
		grants[g.key]++
	}
	for _, key := range slices.Sorted(maps.Keys(grants)) {
		operations = append(operations, operation{key, use{id: granted[0].id, what: ends, grants: grants[key]}, nil, from, to})
	}
	return operations
}

// use is one operation on a key's lock.
type use struct {
	id     string
	mode   Mode
	what   usage
	grants int // for ends: how often the transaction was granted the key
}

type usage uint8

const (
	gets usage = iota
	once       // acquires the lock and releases it immediately
	ends
)

// held has the transactions that hold a key.
type held map[string]holder

type holder struct {
	mode   Mode
	grants int
}

var lockModel = porcupine.Model{
	Init: func() any { return held{} },
	Step: func(s, in, _ any) (bool, any) {
		h, u := s.(held), in.(use) //nolint:forcetypeassert // the model sees no other types
		return h.apply(u)
	},
	Equal: func(a, b any) bool { return maps.Equal(a.(held), b.(held)) }, //nolint:forcetypeassert // the model sees no other types
	DescribeOperation: func(in, _ any) string {
		u := in.(use) //nolint:forcetypeassert // the model sees no other types
		switch u.what {
		case gets:
			return fmt.Sprintf("%s acquires the lock, %s", u.id, u.mode)
		case once:
			return fmt.Sprintf("%s holds the lock at least briefly, %s", u.id, u.mode)
		default:
			return u.id + " ends"
		}
	},
}

// lockTiming takes a brief use as soon as it is legal, because a brief use never changes the holders.
func lockTiming(s any, o operation) timing {
	h, u := s.(held), o.input.(use) //nolint:forcetypeassert // the model sees no other types
	if u.what == once {
		if legal, _ := h.apply(u); legal {
			return eager
		}
	}
	return anyTime
}

// apply reports whether u is legal and returns the next state. States are never modified in place.
func (h held) apply(u use) (bool, held) {
	mine := h[u.id]
	if u.what == ends {
		if mine.grants < u.grants { // a grant that followed the end would never be released
			return false, h
		}
		next := maps.Clone(h)
		delete(next, u.id)
		return true, next
	}
	mode := mine.mode.with(u.mode)
	for id, other := range h { // order does not matter: all holders must be compatible
		if id != u.id && mode != mine.mode && !mode.beside(other.mode) {
			return false, h
		}
	}
	if u.what == once {
		return true, h
	}
	next := maps.Clone(h)
	next[u.id] = holder{mode, mine.grants + 1}
	return true, next
}
