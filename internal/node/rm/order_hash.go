package rm

import (
	"crypto/sha256"
	"encoding/hex"
)

// OrderHash returns the 16 hex digits by which a receiver recognizes messages with the same order key, or "" if there is
// no key. The key itself is not sent, because a header cannot carry every key.
//
// The function must never change: the Kafka agent derives a partition from its result.
func OrderHash(key string) string {
	if key == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(key))
	return hex.EncodeToString(sum[:8])
}
