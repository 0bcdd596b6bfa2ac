package signature

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"

	"github.com/assent-tx/assent/internal/typed"
)

const (
	maxKeys      = 4 // each costs every call a signature
	maxFileBytes = 64 << 10
)

// ReadClusterKeys reads a file of them: one a line, with "#" before comments. It refuses a file that
// everybody may read. Errors name the file and hold nothing of its text.
func ReadClusterKeys(file string) ([]ClusterKey, error) { return read(file, parseClusterKey) }

// ReadKeys is ReadClusterKeys for those of a service.
func ReadKeys(file string) ([]Key, error) { return read(file, ParseKey) }

func read[K any](file string, parse func(string) (K, error)) ([]K, error) {
	if strings.Contains(file, servicePrefix) || strings.Contains(file, clusterPrefix) {
		if _, err := os.Stat(file); err != nil {
			return nil, errKeyForFile
		}
	}
	text, err := typed.ReadSecret(file, maxFileBytes)
	if err != nil {
		return nil, err
	}
	var keys []K
	for i, line := range strings.Split(string(text), "\n") {
		if line = typed.Value(line); line == "" || line[0] == '#' {
			continue
		}
		key, err := parse(line)
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", file, i+1, err)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 || len(keys) > maxKeys {
		return nil, fmt.Errorf("%s holds %d keys: write one, or during a rotation two, each on a line", file, len(keys))
	}
	return keys, nil
}

var errKeyForFile = errors.New("this is a key, not the name of a file: write the key into one")

// Follow returns what tells the keys that a file holds, as it changes. It fails if read cannot read them now;
// when that happens later, the last ones stay.
func Follow[K any](file string, read func(file string) ([]K, error), log *slog.Logger) (func() []K, error) {
	keys, err := typed.Renew(func() ([]K, error) { return read(file) }, func(err error) {
		log.Warn("assent: the keys for signatures cannot be read again; the last ones count", "error", err)
	}, file)
	if err != nil {
		return nil, err
	}
	return keys.Get, nil
}
