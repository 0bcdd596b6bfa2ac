package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/node/durable"
)

// The data directory has one empty marker file for each shard whose local replica is set aside as diverged. notes.json
// would not be a safe place for this fact: a node starts even if that file is damaged, and an older version drops
// unknown fields when it rewrites the file.
const setAsidePrefix = "set-aside-"

// RecordSetAside durably records in a data directory that its replica of a shard has diverged, and must not lead.
func RecordSetAside(dir string, shard uint32) error {
	return durable.WriteFile(filepath.Join(dir, setAsidePrefix+strconv.Itoa(int(shard))), nil)
}

// SetAsideShards returns the shards whose replicas are marked as diverged in a data directory (see RecordSetAside). The
// directory need not exist.
func SetAsideShards(dir string) (shards []uint32, _ error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !os.IsNotExist(err) {
		return nil, fmt.Errorf("look for replicas that are set aside: %w", err)
	}
	for _, e := range entries {
		number, found := strings.CutPrefix(e.Name(), setAsidePrefix)
		if shard, err := strconv.ParseUint(number, 10, 32); found && err == nil {
			shards = append(shards, uint32(shard))
		}
	}
	return shards, nil
}
