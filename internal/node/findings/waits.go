package findings

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A queue is long if it reaches either threshold: the number of waiters, or the longest wait.
const (
	longQueue = 100
	longWait  = 30 * time.Second
)

// waits indexes the locks that have waiters, and tracks which of their queues a finding already explains.
type waits struct {
	byService map[string][]*wire.Lock // by service
	heldBy    map[string][]*wire.Lock // by transaction
	explained map[*wire.Lock]bool
	next      string // page token; not empty if the list is truncated
}

func newWaits(page wire.LockPage) *waits {
	w := &waits{
		byService: map[string][]*wire.Lock{},
		heldBy:    map[string][]*wire.Lock{},
		explained: map[*wire.Lock]bool{},
		next:      page.NextPageToken,
	}
	for i := range page.Locks {
		l := &page.Locks[i]
		w.byService[l.Service] = append(w.byService[l.Service], l)
		for _, h := range l.Holders {
			w.heldBy[h.Transaction] = append(w.heldBy[h.Transaction], l)
		}
	}
	return w
}

// blockedBy counts the transactions that are blocked, directly or transitively, by the given locks or holders.
// It marks the queues that it visits as explained.
func (w *waits) blockedBy(service string, locks []*wire.Lock, holders []string) []Affected {
	locks = slices.Clone(locks)
	for _, id := range holders {
		locks = append(locks, w.heldBy[id]...)
	}
	filter, waiting, seen := Filter{List: Waits, Service: service}, map[string]bool{}, map[*wire.Lock]bool{}
	for ; len(locks) > 0; locks = locks[1:] {
		l := locks[0]
		if seen[l] {
			continue
		}
		seen[l], w.explained[l] = true, true
		if l.Service != service {
			filter.Service = ""
		}
		for _, t := range l.Waiters {
			waiting[t.Transaction] = true
			locks = append(locks, w.heldBy[t.Transaction]...)
		}
	}
	if len(waiting) == 0 {
		return nil
	}
	return []Affected{transactions(len(waiting), "is", "are", "blocked by the locked keys.", filter).lowerBoundIfMore(w.next)}
}

// queueFindings returns at most one KeyQueue and one NoKeys finding for each service.
func (s *Snapshot) queueFindings(w *waits) (all []Finding) {
	if s.Cluster.Held { // no queue advances until the cluster is released
		return nil
	}
	for i := range s.Services {
		name := s.Services[i].Name
		keyless := slices.ContainsFunc(s.Vitals, func(v wire.Vitals) bool { return v.NoKeys[name] > 0 })
		var long, serviceWide []*wire.Lock
		for _, l := range w.byService[name] {
			switch {
			case w.explained[l]:
			case keyless && l.Key == "":
				serviceWide = append(serviceWide, l)
			case s.isLong(l):
				long = append(long, l)
			}
		}
		if keyless {
			all = append(all, s.noKeys(name, serviceWide))
		}
		if len(long) > 0 {
			all = append(all, keyQueue(long))
		}
	}
	return all
}

func (s *Snapshot) isLong(l *wire.Lock) bool {
	since := waitedSince(l)
	return len(l.Waiters) >= longQueue || !since.IsZero() && s.At.Sub(since) >= longWait
}

func waitedSince(l *wire.Lock) (since time.Time) {
	for _, t := range l.Waiters {
		if !t.Since.IsZero() && (since.IsZero() || t.Since.Before(since)) {
			since = t.Since
		}
	}
	return since
}

func waiters(locks []*wire.Lock) (n int) {
	for _, l := range locks {
		n += len(l.Waiters)
	}
	return n
}

func keyQueue(long []*wire.Lock) Finding {
	l := slices.MaxFunc(long, func(a, b *wire.Lock) int { return len(a.Waiters) - len(b.Waiters) })
	f := Finding{
		Kind: KeyQueue, Severity: Warning, Subject: l.Service, Since: waitedSince(l),
		Cause: fmt.Sprintf("Transactions are queuing for %s of %s", cmp.Or(l.Key, "all"), l.Service),
		Affected: []Affected{
			transactions(len(l.Waiters), "is", "are",
				"waiting for this lock.", Filter{List: Waits, Service: l.Service, Key: cmp.Or(l.Key, wire.WholeService)}),
		},
		Outlook: "Each one acquires the lock in turn, or times out and aborts.",
	}
	if len(long) > 1 {
		f.Affected = append(f.Affected, transactions(waiters(long)-len(l.Waiters), "is", "are",
			"waiting in "+count(len(long)-1, "other long queue")+".", Filter{List: Waits, Service: l.Service}))
	}
	if len(l.Holders) > 0 {
		id := l.Holders[0].Transaction
		f.Remedies = []Remedy{{
			Case:    "One transaction holds the lock too long",
			Advice:  "Check what it is waiting for. If it is undecided, you can roll it back.",
			Command: "assent txn get " + id,
			Action:  ShowTransaction,
			Target:  id,
		}}
	}
	f.Remedies = append(f.Remedies, Remedy{
		Case:   "The lock is heavily contended",
		Advice: "Have clients lock narrower keys, and take shared locks on keys that they only read.",
	}, commuteAdvice(l))
	return f
}

func commuteAdvice(l *wire.Lock) Remedy {
	const guide = docs + "guides/reservations.md"
	if slices.ContainsFunc(slices.Concat(l.Holders, l.Waiters), func(h wire.LockHolder) bool { return h.Mode == "C" }) {
		return Remedy{
			Case:   "Reservations wait for other operations",
			Advice: "Read this key, or lock it exclusively, less often: each such lock stops all reservations. See " + guide,
		}
	}
	return Remedy{
		Case:   "The key is a balance or a stock count",
		Advice: "Use reservations with the lock mode commute, which many transactions can hold at once. See " + guide,
	}
}

func (s *Snapshot) noKeys(service string, serviceWide []*wire.Lock) Finding {
	f := Finding{
		Kind: NoKeys, Severity: Notice, Subject: service, Cause: service + " is used without keys", Outlook: needsOperator,
		Affected:    []Affected{{Text: "Transactions without keys lock the whole service, so they run one at a time."}},
		NotAffected: "Their results are correct.",
		Remedies:    []Remedy{{Case: "It is too slow", Advice: "Have its clients declare the keys that they use."}},
	}
	if n := waiters(serviceWide); n > 0 {
		f.Affected = append(f.Affected, transactions(n, "is", "are", "waiting now.", Filter{List: Waits, Service: service}))
	}
	if slices.ContainsFunc(serviceWide, s.isLong) {
		f.Severity = Warning
	}
	return f
}
