package driver

import (
	"sync"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// memoryExchange passes a shard's estimated memory use out of the shard's loop, and reports on the memory budget into
// the loop. It bypasses the inbox, which may be full just when memory is short.
type memoryExchange struct {
	report atomic.Pointer[shard.Memory] // the pending report; nil once the loop has passed it to the shard

	mu  sync.Mutex
	use wire.MemoryUse
}

// MemoryUse returns the estimated memory use of this node's replica of a shard. It does not wait for the shard.
func (d *Driver) MemoryUse(shard uint32) wire.MemoryUse {
	m := &d.runners[shard].memory
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.use
}

// shardsMemory returns the estimated bytes of all replicas on this node.
func (d *Driver) shardsMemory() (bytes int64) {
	for at := range d.cfg.Shards {
		use := d.MemoryUse(at)
		bytes += use.Open + use.Outbox + use.Retained
	}
	return bytes
}

// ReportMemory gives a shard a report on the memory budget. The report takes effect before the shard's next event.
func (d *Driver) ReportMemory(to uint32, report *shard.Memory) {
	d.runners[to].memory.report.Store(report)
}

func (r *runner) publishMemoryUse() {
	r.memory.mu.Lock()
	defer r.memory.mu.Unlock()
	r.memory.use = wire.MemoryUse(r.sh.MemoryUse())
}

func (r *runner) takeMemoryReport() {
	if report := r.memory.report.Swap(nil); report != nil {
		r.sh.Step(r.d.now(), report)
	}
}
