package signature

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"

	"github.com/assent-tx/assent/internal/text/input"
)

const (
	maxKeys      = 4 // each key adds a signature to every call
	maxFileBytes = 64 << 10
)

// ReadClusterKeys reads cluster keys from a file, one per line. Lines that start with "#" are comments.
// It rejects a world-readable file. Errors name the file but never quote its contents.
func ReadClusterKeys(file string) ([]ClusterKey, error) { return read(file, parseClusterKey) }

// ReadKeys is like ReadClusterKeys, but for a service's keys.
func ReadKeys(file string) ([]Key, error) { return read(file, ParseKey) }

func read[K any](file string, parse func(string) (K, error)) ([]K, error) {
	if strings.Contains(file, servicePrefix) || strings.Contains(file, clusterPrefix) {
		if _, err := os.Stat(file); err != nil {
			return nil, errKeyForFile
		}
	}
	text, err := input.ReadSecret(file, maxFileBytes)
	if err != nil {
		return nil, err
	}
	var keys []K
	for i, line := range strings.Split(string(text), "\n") {
		line = input.Value(line)
		if line == "" || line[0] == '#' {
			continue
		}
		key, err := parse(line)
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", file, i+1, err)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 || len(keys) > maxKeys {
		return nil, fmt.Errorf("%s holds %d keys: write one, or two during a rotation, one per line", file, len(keys))
	}
	return keys, nil
}

var errKeyForFile = errors.New("this is a key, not a file name: write the key to a file")

// Follow returns a function that returns the current keys in a file, following changes to the file. It
// fails if the first read fails. If a later read fails, the previous keys remain in use.
func Follow[K any](file string, read func(file string) ([]K, error), log *slog.Logger) (func() []K, error) {
	keys, err := input.Renew(func() ([]K, error) { return read(file) }, func(err error) {
		log.Warn("assent: cannot reload the signing keys; the previous keys remain in effect", "error", err)
	}, file)
	if err != nil {
		return nil, err
	}
	return keys.Get, nil
}
