package signature

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// The two kinds of key are written differently, so that the cluster's is not given to a service by mistake.
const (
	clusterPrefix = "assent_signing_"
	servicePrefix = "whsec_"

	minKeyBytes = 24 // as Standard Webhooks has it
	maxKeyBytes = 64
)

// ClusterKey is what the keys of all services are derived from. Only nodes have it.
type ClusterKey []byte

// Key signs the calls to one service.
type Key []byte

// NewClusterKey makes a random one.
func NewClusterKey() ClusterKey {
	k := make(ClusterKey, sha256.Size)
	_, _ = rand.Read(k) // it never fails
	return k
}

// Text is the key as a line of a file has it, without the line's end.
func (k ClusterKey) Text() string { return clusterPrefix + base64.StdEncoding.EncodeToString(k) }

// Text is the key as a service is given it.
func (k Key) Text() string { return servicePrefix + base64.StdEncoding.EncodeToString(k) }

// Derive is the key of a service. Services keep it, so the way to it never changes.
func (k ClusterKey) Derive(service string) Key {
	sum := macOf(k, []string{service}, nil)
	return sum[:]
}

// Derive is the key of a service for each key of the cluster.
func Derive(cluster []ClusterKey, service string) []Key {
	keys := make([]Key, len(cluster))
	for i, k := range cluster {
		keys[i] = k.Derive(service)
	}
	return keys
}

// ParseKey is the inverse of Text. Errors hold nothing of the text.
func ParseKey(text string) (Key, error) {
	const hint = "assent service key NAME prints a service's"
	if strings.HasPrefix(text, clusterPrefix) {
		return nil, errors.New("it is the cluster's key, which only nodes may have: " + hint)
	}
	return decode(text, servicePrefix, hint)
}

func parseClusterKey(text string) (ClusterKey, error) {
	return decode(text, clusterPrefix, "assent secure signing-key makes one")
}

func decode(text, prefix, hint string) ([]byte, error) {
	encoded, found := strings.CutPrefix(strings.TrimSpace(text), prefix)
	key, err := base64.StdEncoding.DecodeString(encoded)
	if !found || err != nil || len(key) < minKeyBytes || len(key) > maxKeyBytes {
		return nil, fmt.Errorf("a key is %s and then %d to %d bytes in base64: %s", prefix, minKeyBytes, maxKeyBytes, hint)
	}
	return key, nil
}
