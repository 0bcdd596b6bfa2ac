package node

import (
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
)

// A shard judges ids by its leader's clock and its log's time. This node's clock may be
// another, so an id that is made here is dated as its home was last heard to want it.

// dates is how far the time of each shard is ahead of this node's clock, in ms.
type dates []atomic.Int64

// maxRedated ids are made for one request: the home's leader may change meanwhile.
const maxRedated = 3

// newID makes an id with the home that choose gives it.
func (n *Node) newID(choose func(txnid.ID) txnid.ID) txnid.ID {
	id := choose(NewID())
	ahead := n.dates[id.Shard(n.cfg.Shards)].Load()
	return id.Dated(uint64(max(0, int64(id.UnixMs())+ahead)))
}

// WithNewID makes a request whose id is made here. If it is refused for the id's time it has
// not happened, and is made again with an id of the time that was told. (If an earlier try of it
// may have happened, the refusal is another: OUTCOME_UNKNOWN.)
func WithNewID[A any](n *Node, newID func() (string, error), do func(id string) (A, error)) (A, error) {
	for made := 1; ; made++ {
		id, err := newID()
		if err != nil {
			var none A
			return none, err
		}
		answer, err := do(id)
		if err == nil || made == maxRedated || !n.heardTime(id, err) {
			return answer, err
		}
	}
}

// heardTime notes the time that the refusal of an id tells; false: it tells none.
func (n *Node) heardTime(id string, err error) bool {
	var refused *reason.Error
	if !errors.As(err, &refused) || refused.Code != reason.IDExpired && refused.Code != reason.IDFromFuture {
		return false
	}
	home, failed := txnid.Parse(id)
	ms, missing := strconv.ParseInt(refused.Details[shard.TimeDetail], 10, 64)
	if failed != nil || missing != nil {
		return false
	}
	n.dates[home.Shard(n.cfg.Shards)].Store(ms - int64(NewID().UnixMs()))
	return true
}

// unixMs converts a time of a record; 0 is the zero time.
func unixMs(ms uint64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms)).UTC()
}

// needed is what participants may be asked for yet, as it was when the watermark rose last. It is
// looked at then only: meanwhile it becomes less.
type needed struct {
	watermark uint64
	byAny     txnid.ID
	by        []txn.Needed
}

// forgotten is what a participant may forget. It may keep the outcomes of several services in one
// place, and what one of them still needs must stay: those are told apart by the identity of the
// data. One that has told none, or that this copy of the registry does not have yet, may be any.
func (r *runner) forgotten(c *shard.Call, identity string) txnid.ID {
	st := r.sh.State()
	acts := c.Phase == shard.PhaseDo || c.Phase == shard.PhaseUndo
	needed := &r.needed
	if acts {
		needed = &r.acts
	}
	if w := st.Watermark(); w != needed.watermark {
		needed.watermark = w
		needed.byAny, needed.by = st.StillNeeded(acts)
	}
	f, registry := c.Forgotten, r.n.registry.Load()
	if w := needed.byAny; needed.watermark > 0 && w.Less(f) {
		f = w
	}
	for _, other := range needed.by {
		if other.Service == c.Service || !other.From.Less(f) {
			continue
		}
		if e := registry.byName[other.Service]; e == nil || e.service.Identity == "" || identity == "" || e.service.Identity == identity {
			f = other.From
		}
	}
	return f
}
