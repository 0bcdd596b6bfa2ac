package sessions

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/check"
	"github.com/assent-tx/assent/internal/test/support/check/linear"
)

// user is one client. It begins a transaction, runs its steps and commits. A request that gets no response
// is retried unchanged.
type user struct {
	w       *World
	process int
	busy    bool

	id      txnid.ID
	retryOf txnid.ID
	mops    []check.Mop
	modes   []lock.Mode
	where   []int // index of each operation's service
	now     []bool
	scope   []scope // what each operation locks
	own     int     // the first own operations are done in an own branch, if the transaction is interactive
	named   bool    // the begin carries the own branch's step
	step    int
	results [][]byte
	tries   int
	salt    int

	refused  txnid.ID // id rejected for its timestamp; the next id keeps its home shard
	toldMs   uint64   // that shard's time as reported in the rejection, used for the next id
	untimely int      // number of consecutive ids rejected for their timestamps
}

// scope is the granularity of an operation's lock.
type scope uint8

const (
	itself  scope = iota
	parent        // the key's parent, which covers all its siblings
	service       // the whole service, in all its partitions
)

// keyOf returns the key of one of a service's lists. The key has a parent so that a whole group can be
// locked.
func keyOf(service, n int) string { return fmt.Sprintf("s%d/g%d/k%d", service, n%2, n) }

// serviceOf returns the index of the service that stores a list.
func serviceOf(key string) int {
	name, _, _ := strings.Cut(key[1:], "/")
	n, err := strconv.Atoi(name)
	if err != nil {
		panic(err)
	}
	return n
}

// maxTries limits the retries of one request. After that the client treats the outcome as unknown.
const maxTries = 40

func (u *user) next() {
	w := u.w
	if w.budget <= 0 {
		return
	}
	w.budget--
	u.retryOf = txnid.ID{}
	u.begin(nil)
}

// begin starts a transaction with the operations in again, or with random ones if again is nil.
func (u *user) begin(again []check.Mop) {
	w := u.w
	u.busy = true
	if like := u.refused; like.IsZero() {
		u.id = w.newID(u.retryOf, 0)
	} else {
		u.id = w.newID(like, u.toldMs)
	}
	u.refused = txnid.ID{}
	u.mops, u.modes, u.where, u.now, u.scope = nil, nil, nil, nil, nil
	n := len(again)
	if again == nil {
		n = 1 + w.IntN(4)
	}
	for i := range n {
		var m check.Mop
		if again != nil {
			m = again[i]
		} else {
			m = check.Mop{Append: w.IntN(2) == 0, Key: keyOf(w.IntN(w.opt.Services), w.IntN(w.opt.Keys))}
		}
		m.List, m.Commutes = nil, false
		mode := lock.S
		if m.Append {
			w.values++
			m.Value, mode = w.values, lock.X
		} else if w.IntN(3) == 0 {
			mode = lock.U
		}
		scope := itself
		switch w.IntN(15) {
		case 0:
			scope = service
		case 1, 2:
			scope = parent
		}
		u.mops = append(u.mops, m)
		u.modes = append(u.modes, mode)
		u.scope = append(u.scope, scope)
		u.where = append(u.where, serviceOf(m.Key))
		u.now = append(u.now, !m.Append || w.IntN(2) == 0)
	}
	u.own = 0
	if u.id[15]%4 == 1 {
		u.own = leadingOwn(u.where)
	}
	u.named = u.own > 0 && u.id[15]%8 == 1
	u.chooseCommuting()
	u.step, u.results, u.tries = 0, make([][]byte, n), 0
	w.history.BeginAs(u.process, u.id.String(), u.mops)
	if w.IntN(3) == 0 {
		u.submit()
		return
	}
	u.open()
}

// touchAll reads every list, or appends to every list, in one transaction.
func (u *user) touchAll(appends bool) {
	var mops []check.Mop
	for s := range u.w.opt.Services {
		for k := range u.w.opt.Keys {
			mops = append(mops, check.Mop{Append: appends, Key: keyOf(s, k)})
		}
	}
	u.begin(mops)
}

// key returns the key that the user locks for operation i.
func (u *user) key(i int) string {
	if u.w.opt.LocksOff {
		u.salt++
		return u.mops[i].Key + "/" + strconv.Itoa(u.process) + "-" + strconv.Itoa(u.salt)
	}
	key := u.mops[i].Key
	switch {
	case u.scope[i] == service:
		u.w.Hit(Whole)
		return lock.Service(key)
	case u.scope[i] == parent:
		if u.modes[i] == lock.U {
			u.w.Hit(ParentUpdates)
		}
		return key[:strings.LastIndexByte(key, '/')]
	}
	return key
}

func (u *user) payload(i int) []byte {
	m := &u.mops[i]
	if m.Commutes {
		return fmt.Appendf(nil, `{"append":true,"commutes":true,"key":%q,"value":%d,"position":%d}`, m.Key, m.Value, i)
	}
	return fmt.Appendf(nil, `{"append":%t,"key":%q,"value":%d,"position":%d}`, m.Append, m.Key, m.Value, i)
}

// acquire records a lock request for the key of operation i, even if a different key is actually locked.
// first is the index of the step's first operation.
//
// A transaction that already reads below a key may keep reading there while another one holds the key in
// update mode. So only the reads in the first step at a service are checked against update locks.
func (u *user) acquire(i, first int) (granted func()) {
	if u.modes[i] == lock.S && slices.Contains(u.where[:first], u.where[i]) {
		return func() {}
	}
	mode := map[lock.Mode]linear.Mode{
		lock.S: linear.Shared, lock.U: linear.Update, lock.X: linear.Exclusive, lock.C: linear.Commute,
	}[u.modes[i]]
	return u.w.locks.Acquire(u.id.String(), u.mops[i].Key, mode)
}

func (u *user) service(i int) string { return u.w.parts[u.where[i]].name }

// labels returns labels for some transactions, so that snapshots and state hashes cover them.
func (u *user) labels() txn.Labels {
	if u.id[15]%3 != 0 {
		return ""
	}
	return txn.LabelsOf(map[string]string{"process": strconv.Itoa(u.process)})
}

// again retries a request, or gives up with an unknown outcome after maxTries.
func (u *user) again(ask func()) {
	u.tries++
	if u.tries > maxTries {
		u.end(check.Unknown)
		return
	}
	u.w.At(1_000+u.w.UpTo(50_000), ask)
}

// maxUntimely limits how many consecutive ids may be rejected for their timestamps. An id based on the
// reported time is rejected only if it meets a different leader or a clock jump.
const maxUntimely = 10

// mistimed handles the rejection of an id for its timestamp, and reports whether err was one. The work
// restarts under a new id based on the home shard's time. After a retry, however, an earlier attempt may
// already have begun the transaction, so the outcome is unknown. A copy that the network has made counts as such an attempt,
// because a simulated delay can outlast a simulated shard's short memory.
func (u *user) mistimed(err *reason.Error) bool {
	if err == nil {
		u.untimely = 0
		return false
	}
	if err.Code == reason.Overloaded {
		u.w.Hit(Overloaded)
	}
	if err.Code != reason.IDExpired && err.Code != reason.IDFromFuture {
		return false
	}
	if u.tries > 0 || u.w.cluster.Duplicated(u.id) {
		u.end(check.Unknown)
		return true
	}
	told, bad := strconv.ParseUint(err.Details["coordinator_time_ms"], 10, 64)
	u.untimely++
	if bad != nil || u.untimely > maxUntimely {
		u.w.Fail("%s was rejected, like %d earlier ids generated from the reported coordinator time: %v", u.id, u.untimely-1, err)
	}
	u.w.Hit(Untimely)
	u.refused, u.toldMs = u.id, told
	u.w.history.End(u.process, check.Aborted, nil)
	u.w.locks.Ended(u.id.String(), false)
	mops := u.mops
	u.w.At(u.w.UpTo(1_000), func() { u.begin(mops) })
	return true
}

// ---- one-shot transactions

func (u *user) submit() {
	b := &txn.Begin{ID: u.id, Digest: [32]byte{1}, TimeoutMs: 2_000}
	var needs []lock.Need
	var granted []func()
	at := map[string]int{}
	u.w.locks.End(u.id.String()) // record this first: it may end as soon as it has its locks
	for i := range u.mops {
		name := u.service(i)
		if _, ok := at[name]; !ok {
			at[name] = len(b.Branches)
			b.Branches = append(b.Branches, txn.BeginBranch{Service: name})
		}
		branch := &b.Branches[at[name]]
		if u.mops[i].Commutes {
			branch.Commuting = append(branch.Commuting, uint32(len(branch.Ops)))
		}
		branch.Ops = append(branch.Ops, u.payload(i))
		needs = append(needs, lock.Need{Key: u.key(i), Mode: u.modes[i]})
		granted = append(granted, u.acquire(i, 0))
	}
	b.OnePhase = len(b.Branches) == 1 && u.id[15]%2 == 0
	if b.OnePhase && u.id[15]%8 == 0 && u.w.opt.NoPct > 0 {
		b.TimeoutMs = 10 // so short that the timeout races with the commit
	}
	var ask func()
	ask = func() {
		by := map[string]registration{}
		for i := range b.Branches {
			v := &b.Branches[i]
			by[v.Service] = u.w.registration(v.Service)
			v.Generation = by[v.Service].generation
		}
		b.Locks, b.Foreign = u.w.split(u.id, needs, by)
		begin := txn.AppendBegin(nil, b)
		u.w.cluster.Ask(u.id, func(t shard.Token) shard.Event {
			return &shard.Submit{Token: t, ID: u.id, Digest: b.Digest, Begin: begin, Locks: b.Locks, Wait: shard.WaitCompleted, Labels: u.labels()}
		}, func(r *shard.Reply) {
			switch {
			case r != nil && u.mistimed(r.Err):
			case r == nil || r.View == nil || r.Err != nil || !r.View.Txn.Status.Ended():
				u.again(ask)
			case r.View.Txn.Abort != nil:
				u.aborted(r.View)
			default:
				u.checkCommuting(r.View)
				for _, yes := range granted {
					yes()
				}
				u.w.locks.Ended(u.id.String(), true)
				taken := map[int]int{}
				for i := range u.mops {
					br := at[u.service(i)]
					results := r.View.Branches[br].Results
					if u.lacksResults(r.View, br) { // the values that it has read are unknown
						u.end(check.Unknown)
						return
					}
					if len(results) <= taken[br] {
						u.w.Fail("the commit of %s has only the results %s at %s", u.id, results, u.service(i))
					}
					u.results[i] = results[taken[br]]
					taken[br]++
				}
				u.committed()
			}
		})
	}
	ask()
}

// ---- interactive transactions

func (u *user) openRecord() *txn.Open {
	return &txn.Open{ID: u.id, Digest: [32]byte{2}, TimeoutMs: 20_000, IdleMs: 3_000, RetryOf: u.retryOf}
}

func (u *user) open() {
	if u.named {
		u.step = u.own
		u.enlist(0, u.own, false, u.doOwnWork)
		return
	}
	open := txn.AppendOpen(nil, u.openRecord())
	var ask func()
	ask = func() {
		u.w.cluster.Ask(u.id, func(t shard.Token) shard.Event {
			return &shard.Submit{Token: t, ID: u.id, Digest: [32]byte{2}, Begin: open, Wait: shard.WaitNone, Labels: u.labels()}
		}, func(r *shard.Reply) {
			switch {
			case r != nil && u.mistimed(r.Err):
			case r == nil || r.Err != nil:
				u.again(ask)
			case r.View.Txn.Status.Decided():
				u.decided(r.View)
			default:
				u.tries = 0
				u.take()
			}
		})
	}
	ask()
}

// take runs the next step, which has one to three operations.
func (u *user) take() {
	w := u.w
	if u.step >= len(u.mops) {
		u.seal()
		return
	}
	if w.Chance(w.opt.SilentPct) { // the client dies
		u.end(check.Unknown)
		return
	}
	first := u.step
	if first < u.own {
		u.step = u.own
		u.enlist(0, u.own, false, u.doOwnWork)
		return
	}
	n := 1 + w.IntN(min(3, len(u.mops)-first))
	u.step += n
	if w.registrar != nil && w.IntN(2) == 0 { // acquire the locks first, in a separate step
		u.enlist(first, n, true, func(*shard.View) { w.At(w.UpTo(50_000), func() { u.operate(first, n) }) })
		return
	}
	u.operate(first, n)
}

func (u *user) operate(first, n int) {
	w := u.w
	u.enlist(first, n, false, func(v *shard.View) {
		for i, result := range v.StepResults {
			if u.now[first+i] != (result != nil) {
				w.Fail("step %d of %s: results %s", first+1, u.id, v.StepResults)
			}
			u.results[first+i] = result
			if result != nil {
				w.parts[u.where[first+i]].told[u.id] = true
			}
		}
		w.At(w.UpTo(5_000), u.take)
	})
}

// locksFirst is added to a step's number to form the number of the step that only acquires its locks.
const locksFirst = 1000

// enlist sends one step and retries until its locks are granted.
func (u *user) enlist(first, n int, locksOnly bool, granted func(*shard.View)) {
	w := u.w
	c := &txn.Enlist{ID: u.id, Step: uint32(first + 1), Digest: [32]byte{3, byte(first)}}
	var needs []lock.Need
	var told []func()
	at := map[string]uint32{}
	var services []string
	for i := first; i < first+n; i++ {
		name := u.service(i)
		if _, ok := at[name]; !ok {
			at[name] = uint32(len(services))
			services = append(services, name)
			c.Branches = append(c.Branches, txn.EnlistBranch{Service: name})
		}
		c.Ops = append(c.Ops, txn.EnlistOp{Branch: at[name], Now: u.now[i], Payload: u.payload(i), Commutes: u.mops[i].Commutes})
		needs = append(needs, lock.Need{Key: u.key(i), Mode: u.modes[i]})
		told = append(told, u.acquire(i, first))
	}
	if first < u.own {
		c.Branches[0].Own, c.Ops = true, []txn.EnlistOp{{}}
	}
	if locksOnly {
		c.Step += locksFirst
		c.Digest[0]++
		c.Branches, c.Ops = nil, nil
	}
	var ask func()
	ask = func() {
		by := map[string]registration{}
		var of []shard.Registration
		for i, name := range services {
			by[name] = w.registration(name)
			if locksOnly {
				of = append(of, shard.Registration{Service: name, Generation: by[name].generation})
			} else {
				c.Branches[i].Generation = by[name].generation
			}
		}
		c.Locks, c.Foreign = w.split(u.id, needs, by)
		enlist, begins := txn.AppendEnlist(nil, c), u.named && first == 0
		request := func(t shard.Token) shard.Event {
			return &shard.Enlist{Token: t, ID: u.id, Step: c.Step, Digest: c.Digest, Enlist: enlist, Locks: c.Locks, LocksOf: of}
		}
		if begins {
			request = u.beginWith(c)
		}
		w.cluster.Ask(u.id, request, func(r *shard.Reply) {
			switch {
			case r == nil:
				u.again(ask)
			case begins && u.checkNamedBegin(r):
			case r.Err != nil && r.Err.Code == reason.NotFound:
				w.Fail("step of %s: %v", u.id, r.Err)
			case r.Err != nil && (r.Err.Code == reason.ServiceDraining || r.Err.Code == reason.UnknownService) && u.tries > movedTries:
				u.rollback() // the removal may be waiting for this transaction's locks
			case r.Err != nil:
				u.again(ask)
			case r.View.Txn.Status.Decided():
				u.decided(r.View)
			default:
				for _, yes := range told {
					yes()
				}
				u.tries = 0
				granted(r.View)
			}
		})
	}
	ask()
}

// movedTries limits the retries of a step at a service that is being removed or was just removed.
const movedTries = 5

// rollback aborts the transaction, after which the same work is retried.
func (u *user) rollback() {
	var ask func()
	ask = func() {
		u.w.cluster.Ask(u.id, func(t shard.Token) shard.Event { return &shard.Rollback{Token: t, ID: u.id} }, func(r *shard.Reply) {
			switch {
			case r == nil || r.Err != nil:
				u.again(ask)
			case !r.View.Txn.Status.Decided():
				u.w.Fail("rollback of %s returned undecided status %s", u.id, r.View.Txn.Status)
			default:
				u.decided(r.View)
			}
		})
	}
	ask()
}

func (u *user) seal() {
	u.w.locks.End(u.id.String())
	var ask func()
	ask = func() {
		u.w.cluster.Ask(u.id, func(t shard.Token) shard.Event { return &shard.Seal{Token: t, ID: u.id, Wait: shard.WaitDefault} },
			func(r *shard.Reply) {
				switch {
				case r == nil || r.Err != nil:
					u.again(ask)
				case !r.View.Txn.Status.Decided():
					u.w.Fail("commit of %s returned undecided status %s", u.id, r.View.Txn.Status)
				default:
					u.decided(r.View)
				}
			})
	}
	ask()
}

func (u *user) decided(v *shard.View) {
	if v.Txn.Abort != nil {
		u.aborted(v)
		return
	}
	u.checkCommuting(v)
	u.checkDeferredResults(v)
	u.w.locks.Ended(u.id.String(), true)
	u.committed()
}

// aborted retries the same work if a retry can succeed. An interactive retry keeps the original's age.
func (u *user) aborted(v *shard.View) {
	u.w.history.End(u.process, check.Aborted, nil)
	u.w.locks.Ended(u.id.String(), false)
	switch v.Txn.Abort.Reason {
	case reason.Deadlock, reason.Wounded, reason.LockTimeout, reason.TooManyWaiters, reason.ExecutionLost,
		reason.VotedNo, reason.ClientRollback:
		if v.Txn.Interactive {
			u.retryOf = u.id
		}
		mops := u.mops
		u.w.At(u.w.UpTo(20_000), func() { u.begin(mops) })
		return
	}
	u.rest()
}

// committed records the values read.
func (u *user) committed() {
	for i := range u.mops {
		m := &u.mops[i]
		if m.Append {
			continue
		}
		if err := json.Unmarshal(u.results[i], &m.List); err != nil {
			u.w.Fail("read of %s by %s: %s", m.Key, u.id, u.results[i])
		}
	}
	u.end(check.Committed)
}

func (u *user) end(outcome check.Status) {
	u.w.history.End(u.process, outcome, u.mops)
	if outcome == check.Unknown {
		u.process += 1000 // after an unknown outcome the client continues as a new process
	}
	u.rest()
}

func (u *user) rest() {
	u.busy = false
	u.w.At(u.w.UpTo(10_000), u.next)
}
