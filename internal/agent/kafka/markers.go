package kafka

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/tidwall/btree"

	"github.com/assent-tx/assent/internal/txnid"
	"github.com/assent-tx/assent/participant"
)

// The records of the marker topic. This is a stored format; unknown keys are ignored.
//
//	published/TRANSACTION/BRANCH    "1", or null once it is deleted    in the transaction's partition
//	forgotten/SHARD/SHARDS          the shard's watermark              in every partition
//	incarnation/CLUSTER             the cluster's highest incarnation  in partition 0
//	session                         "1"                                in every partition
const (
	publishedPrefix   = "published/"
	forgottenPrefix   = "forgotten/"
	incarnationPrefix = "incarnation/"
	sessionKey        = "session"
)

// entry is a record of the marker topic. An empty value is stored as null, which deletes the key.
type entry struct{ key, value string }

// marker identifies an operation.
type marker struct {
	transaction txnid.ID
	branch      uint32
}

func (m marker) key() string {
	return publishedPrefix + m.transaction.String() + "/" + strconv.FormatUint(uint64(m.branch), 10)
}

func (m marker) less(other marker) bool {
	return cmp.Or(bytes.Compare(m.transaction[:], other.transaction[:]), cmp.Compare(m.branch, other.branch)) < 0
}

// markers is the committed content of one partition of the marker topic, as far as it has been read.
type markers struct {
	mu           sync.RWMutex
	published    *btree.BTreeG[marker]
	watermarks   map[participant.Shard]string
	incarnations map[string]string // by cluster
}

func newMarkers() *markers {
	return &markers{
		published:  btree.NewBTreeGOptions(marker.less, btree.Options{NoLocks: true}),
		watermarks: make(map[participant.Shard]string), incarnations: make(map[string]string),
	}
}

// apply adds committed entries. Applying an entry again is harmless.
func (ms *markers) apply(entries ...entry) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	for _, e := range entries {
		if rest, ok := strings.CutPrefix(e.key, publishedPrefix); ok {
			transaction, branch, _ := strings.Cut(rest, "/")
			id, idErr := txnid.Parse(transaction)
			n, branchErr := strconv.ParseUint(branch, 10, 32)
			switch {
			case idErr != nil || branchErr != nil:
			case e.value == "":
				ms.published.Delete(marker{id, uint32(n)})
			default:
				ms.published.Set(marker{id, uint32(n)})
			}
		} else if rest, ok := strings.CutPrefix(e.key, forgottenPrefix); ok {
			var s participant.Shard
			if _, err := fmt.Sscanf(rest, "%d/%d", &s.Index, &s.Count); err == nil && s.Index < s.Count {
				ms.watermarks[s] = max(ms.watermarks[s], e.value)
			}
		} else if cluster, ok := strings.CutPrefix(e.key, incarnationPrefix); ok {
			ms.incarnations[cluster] = max(ms.incarnations[cluster], e.value)
		}
	}
}

// has reports whether the operation is known to be published. If it is not, and it is below a stored
// watermark, has returns participant.ErrForgotten: its marker may have been deleted.
func (ms *markers) has(m marker) (bool, error) {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	if _, ok := ms.published.Get(m); ok {
		return true, nil
	}
	transaction := m.transaction.String()
	for shard, below := range ms.watermarks { // in any order: one is enough
		if transaction < below && shard.Contains(transaction) {
			return false, participant.ErrForgotten
		}
	}
	return false, nil
}

// forget returns the entries that raise a shard's watermark and delete up to limit markers below it.
func (ms *markers) forget(shard participant.Shard, below string, limit int) (entries []entry) {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	if below > ms.watermarks[shard] {
		entries = append(entries, entry{fmt.Sprintf("%s%d/%d", forgottenPrefix, shard.Index, shard.Count), below})
	}
	end, err := txnid.Parse(below)
	if err != nil {
		return nil // unreachable: calls are validated
	}
	ms.published.Scan(func(m marker) bool {
		if !m.transaction.Less(end) || len(entries) >= limit {
			return false
		}
		if m.transaction.Shard(shard.Count) == shard.Index {
			entries = append(entries, entry{key: m.key()})
		}
		return true
	})
	return entries
}

func (ms *markers) incarnation(cluster string) string {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	return ms.incarnations[cluster]
}

func (ms *markers) count() int {
	ms.mu.RLock()
	defer ms.mu.RUnlock()
	return ms.published.Len()
}
