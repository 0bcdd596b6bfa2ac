package sqlagent

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"os"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/evidence"
)

// digestBytes is long enough to tell the few versions of one service's file apart, and short enough to print in a table.
const digestBytes = 4

// Status returns what the coordinator shows about the file.
func (c *Catalog) Status() (status evidence.OperationsFile) {
	if c == nil {
		return status
	}
	v := c.versions.Load()
	running := v.current
	if v.previous != nil {
		running = v.previous
	}
	status.Digest = running.digest()
	if cause := c.unusable.Load(); cause != nil {
		status.Error = *cause
	}
	causes := c.disabledOperations()
	if denied := c.denied.Load(); denied != nil {
		maps.Copy(causes, *denied)
	}
	if len(causes) > 0 {
		status.Failing = slices.Sorted(maps.Keys(causes))[:min(len(causes), evidence.MaxFailing)]
		status.FailingCount, status.FailingCause = len(causes), causes[status.Failing[0]]
	}
	return status
}

// digest returns a hash of what the operations do. It ignores the file's layout, comments and examples.
func (f operationsFile) digest() string {
	effects := map[string][]any{}
	for name, t := range f { // order does not matter: JSON sorts the keys
		defaults := map[string]string{}
		for _, p := range t.params {
			defaults[p.name] = string(p.fallback)
		}
		effects[name] = []any{t.Declaration, defaults, t.statements, t.definition}
	}
	encoded, _ := json.Marshal(effects) //nolint:errchkjson // strings and numbers cannot fail
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:digestBytes])
}

// isPipe reports whether a file can be read only once, like one from a shell's process substitution.
func isPipe(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}
