package participant

import (
	"container/list"
	"encoding/json"
	"sync"
)

// Limits of a memory.
const (
	maxHeldBranches     = 65_536
	maxHeldResultsBytes = 64 << 20
)

// preparedCache caches the branches that this process prepared: their gids, which saves a query, and their
// results, which are invisible in the database until the commit. It is only a hint, and evicts the
// oldest entries at its limits.
type preparedCache struct {
	mu       sync.Mutex
	branches map[branchKey]*list.Element
	byAge    list.List // of *remembered, oldest first
	bytes    int       // total size of the results
}

type branchKey struct {
	transaction string
	branch      uint32
}

type cacheEntry struct {
	key     branchKey
	gid     string
	results []json.RawMessage
	bytes   int
}

func keyOf(c *Call) branchKey { return branchKey{c.Transaction, c.Branch} }

func (m *preparedCache) add(c *Call, results []json.RawMessage) {
	r := &cacheEntry{key: keyOf(c), gid: gidOf(c), results: results}
	for _, result := range results {
		r.bytes += len(result)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.branches == nil {
		m.branches = make(map[branchKey]*list.Element)
	}
	if old := m.branches[r.key]; old != nil {
		m.drop(old)
	}
	m.branches[r.key] = m.byAge.PushBack(r)
	m.bytes += r.bytes
	for len(m.branches) > maxHeldBranches || m.bytes > maxHeldResultsBytes {
		m.drop(m.byAge.Front())
	}
}

func (m *preparedCache) drop(e *list.Element) {
	r := m.byAge.Remove(e).(*cacheEntry) //nolint:forcetypeassert // the list holds no other type
	delete(m.branches, r.key)
	m.bytes -= r.bytes
}

func (m *preparedCache) has(c *Call) bool { return m.get(c) != nil }

func (m *preparedCache) results(c *Call) []json.RawMessage {
	if r := m.get(c); r != nil {
		return r.results
	}
	return nil
}

func (m *preparedCache) get(c *Call) *cacheEntry {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e := m.branches[keyOf(c)]; e != nil {
		return e.Value.(*cacheEntry) //nolint:forcetypeassert // as above
	}
	return nil
}

// take removes the branch and returns its gid, or "" if it was not cached.
func (m *preparedCache) take(c *Call) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	e := m.branches[keyOf(c)]
	if e == nil {
		return ""
	}
	gid := e.Value.(*cacheEntry).gid //nolint:forcetypeassert // as above
	m.drop(e)
	return gid
}
