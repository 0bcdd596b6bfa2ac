package signature

import (
	"crypto/hmac"
	"crypto/sha256"
	"hash"
	"sync"
)

// maxKeyed bounds the number of keys that one hasher caches.
const maxKeyed = 64

// hasher caches HMACs for reuse, since setting one up costs more than hashing a call.
type hasher struct {
	keyed   map[string]hash.Hash
	scratch [1024]byte
}

var hashers = sync.Pool{New: func() any { return &hasher{keyed: map[string]hash.Hash{}} }}

// macOf returns the HMAC-SHA256 of the strings in head followed by body.
func macOf(key []byte, head []string, body []byte) [sha256.Size]byte {
	h := hashers.Get().(*hasher)
	defer hashers.Put(h)
	mac := h.keyed[string(key)]
	if mac == nil {
		if len(h.keyed) >= maxKeyed {
			clear(h.keyed)
		}
		mac = hmac.New(sha256.New, key)
		h.keyed[string(key)] = mac
	} else {
		mac.Reset()
	}
	joined := h.scratch[:0]
	for _, text := range head {
		joined = append(joined, text...)
	}
	n := min(len(body), cap(joined)-len(joined)) // hashing several blocks in one write is cheaper
	mac.Write(append(joined, body[:n]...))
	mac.Write(body[n:])
	return [sha256.Size]byte(mac.Sum(h.scratch[:0]))
}
