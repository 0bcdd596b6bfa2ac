package signature

import (
	"bytes"
	"slices"
	"sync"
)

// maxDerived bounds the number of services whose keys are cached.
const maxDerived = 16 << 10

// KeyCache keeps the keys of services, since deriving one costs as much as signing a call. The zero value
// is ready to use. It is safe for concurrent use.
type KeyCache struct {
	mu      sync.Mutex
	cluster []ClusterKey // the keys from which the cached keys were derived
	keys    map[string][]Key
}

// Of is a caching Derive. The caller must not modify cluster or the result afterwards.
func (d *KeyCache) Of(cluster []ClusterKey, service string) []Key {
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
