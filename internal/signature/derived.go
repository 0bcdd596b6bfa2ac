package signature

import (
	"bytes"
	"slices"
	"sync"
)

// maxDerived bounds the services whose keys are remembered.
const maxDerived = 16 << 10

// Derived remembers the keys of services: deriving one costs as much as signing a call. The zero value
// is ready, and safe for concurrent use.
type Derived struct {
	mu      sync.Mutex
	cluster []ClusterKey // that keys are derived from
	keys    map[string][]Key
}

// Of is Derive. Neither the cluster's keys nor the result may be changed afterwards.
func (d *Derived) Of(cluster []ClusterKey, service string) []Key {
	d.mu.Lock()
	defer d.mu.Unlock()
	same := slices.EqualFunc(cluster, d.cluster, func(a, b ClusterKey) bool { return bytes.Equal(a, b) })
	if !same || d.keys == nil || len(d.keys) >= maxDerived {
		d.cluster, d.keys = cluster, map[string][]Key{}
	}
	keys, known := d.keys[service]
	if !known {
		keys = Derive(cluster, service)
		d.keys[service] = keys
	}
	return keys
}
