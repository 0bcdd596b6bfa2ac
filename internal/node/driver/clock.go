package driver

import (
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// unixMs converts a record's timestamp. It maps 0 to the zero time.
func unixMs(ms uint64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms)).UTC()
}

// needed caches which outcomes participants must still keep. It is recomputed only when the watermark
// rises, which is safe because the set only shrinks in between.
type needed struct {
	watermark uint64
	byAny     txnid.ID
	by        []txn.Needed
}

// forgotten returns the id below which a participant may forget outcomes. A participant may store the
// outcomes of several services in one place, and must keep whatever any of them still needs. Services
// that share storage are recognized by their data identity. A service without an identity, or one
// missing from this copy of the registry, is assumed to share storage with every other.
func (r *runner) forgotten(c *shard.Call, identity string) txnid.ID {
	st := r.sh.State()
	acts := c.Phase == shard.PhaseDo || c.Phase == shard.PhaseUndo || c.Phase == shard.PhaseValidate
	needed := &r.needed
	if acts {
		needed = &r.acts
	}
	if w := st.Watermark(); w != needed.watermark {
		needed.watermark = w
		needed.byAny, needed.by = st.StillNeeded(acts)
	}
	f, registry := c.Forgotten, r.d.registry.Load()
	if w := needed.byAny; needed.watermark > 0 && w.Less(f) {
		f = w
	}
	for _, other := range needed.by {
		if other.Service == c.Service || !other.From.Less(f) {
			continue
		}
		if e := registry.find(other.Service); e == nil || e.service.Identity == "" || identity == "" || e.service.Identity == identity {
			f = other.From
		}
	}
	return f
}
