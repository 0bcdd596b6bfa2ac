package sqlagent

import (
	"sync"

	"github.com/assent-tx/assent/participant"
)

const (
	// maxOpenPlanBytes bounds each of the two generations of openPlans.
	maxOpenPlanBytes = 4 << 20
	// invocationBytes is about the memory of one operation, apart from its payload.
	invocationBytes = 1 << 10
)

type branchKey struct {
	transaction string
	number      uint32
}

type openPlan struct {
	plan    plan
	refused bool
}

// openPlans remembers the branches that have voted in this process's groups, so that their decisions need not read
// their rows. The oldest entries are dropped, since a decision may go to another instance.
type openPlans struct {
	mu           sync.Mutex
	newer, older map[branchKey]openPlan
	bytes        int // the size of the plans in newer
}

func (o *openPlans) put(c *participant.Call, p openPlan) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.newer == nil || o.bytes > maxOpenPlanBytes {
		o.newer, o.older, o.bytes = map[branchKey]openPlan{}, o.newer, 0
	}
	o.newer[branchKey{c.Transaction, c.Branch}] = p
	o.bytes += p.plan.bytes()
}

func (o *openPlans) get(c *participant.Call) (p openPlan, found bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	p, found = o.newer[branchKey{c.Transaction, c.Branch}]
	if !found {
		p, found = o.older[branchKey{c.Transaction, c.Branch}]
	}
	return p, found
}

func (o *openPlans) remove(c *participant.Call) {
	o.mu.Lock()
	defer o.mu.Unlock()
	key := branchKey{c.Transaction, c.Branch}
	o.bytes -= o.newer[key].plan.bytes()
	delete(o.newer, key)
	delete(o.older, key)
}

func (p plan) bytes() (n int) {
	for _, in := range p {
		n += invocationBytes
		for _, value := range in.args {
			n += len(value)
		}
		for _, lock := range in.locks {
			n += len(lock.Key)
		}
	}
	return n
}
