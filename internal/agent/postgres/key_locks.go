package postgres

import (
	"strconv"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// lockKeys takes key locks in the order given, until the transaction ends. The first half of each advisory lock's key
// is "asnt" in ASCII, which keeps these locks apart from the advisory locks of applications. The subquery hides the
// array's size, so that the server keeps one plan.
const lockKeys = `SELECT count(pg_advisory_xact_lock(1634954868, bucket)) FROM unnest((SELECT $1::int[])) AS bucket`

// lockArguments returns the arguments of lockKeys. locks must not be empty.
func lockArguments(locks sqlagent.KeyLocks) [][]byte {
	array := []byte{'{'}
	for _, bucket := range locks {
		array = append(strconv.AppendUint(array, uint64(bucket), 10), ',')
	}
	array[len(array)-1] = '}'
	return [][]byte{array}
}
