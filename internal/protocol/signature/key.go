package signature

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
)

// The two kinds of key have different prefixes, so that a cluster key is not given to a service by mistake.
const (
	clusterPrefix = "assent_signing_"
	servicePrefix = "whsec_"

	minKeyBytes = 24 // as specified by Standard Webhooks
	maxKeyBytes = 64
)

// ClusterKey is the key from which all service keys are derived. Only nodes have it.
type ClusterKey []byte

// Key signs the calls to one service.
type Key []byte

// NewClusterKey generates a random cluster key.
func NewClusterKey() ClusterKey {
	k := make(ClusterKey, sha256.Size)
	_, _ = rand.Read(k) // never fails
	return k
}

// Text returns the key as a line of a key file, without the newline.
func (k ClusterKey) Text() string { return clusterPrefix + base64.StdEncoding.EncodeToString(k) }

// Text returns the key in the form that is given to a service.
func (k Key) Text() string { return servicePrefix + base64.StdEncoding.EncodeToString(k) }

// Derive returns a service's key. Services store it, so the derivation must never change.
func (k ClusterKey) Derive(service string) Key {
	sum := macOf(k, []string{service}, nil)
	return sum[:]
}

// Derive returns a service's key for each of the cluster's keys.
func Derive(cluster []ClusterKey, service string) []Key {
	keys := make([]Key, len(cluster))
	for i, k := range cluster {
		keys[i] = k.Derive(service)
	}
	return keys
}

// ParseKey is the inverse of Key.Text. Errors never quote the text.
func ParseKey(text string) (Key, error) {
	const hint = "assent service key NAME prints a service's key"
	if strings.HasPrefix(text, clusterPrefix) {
		return nil, errors.New("it is the cluster's key, which only nodes may have: " + hint)
	}
	return decode(text, servicePrefix, hint)
}

func parseClusterKey(text string) (ClusterKey, error) {
	return decode(text, clusterPrefix, "assent secure signing-key creates one")
}

func decode(text, prefix, hint string) ([]byte, error) {
	encoded, found := strings.CutPrefix(strings.TrimSpace(text), prefix)
	key, err := base64.StdEncoding.DecodeString(encoded)
	if !found || err != nil || len(key) < minKeyBytes || len(key) > maxKeyBytes {
		return nil, fmt.Errorf("a key is %s followed by %d to %d bytes in base64: %s", prefix, minKeyBytes, maxKeyBytes, hint)
	}
	return key, nil
}
