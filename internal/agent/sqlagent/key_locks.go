package sqlagent

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// The coordinator lets transactions share a commute key, but their phases must still take turns in the database. Row
// locks do not ensure that: two debits that each test a sum and insert a row would both pass. So every local
// transaction first locks the commute keys of its work. Locking needs a statement of its own, so that the snapshots of
// the work include what the previous holder has committed.

// keyBuckets bounds the locks of a transaction on PostgreSQL, and the lock rows on MySQL. Instances of different
// releases must agree on a key's bucket, so neither this number nor the hash may change.
const keyBuckets = 4096

// KeyLocks is the buckets of some commute keys in ascending order, which is the order in which they must be locked.
type KeyLocks []uint32

// ErrKeyLocks marks an error that occurred while KeyLocks were being taken.
var ErrKeyLocks = errors.New("lock the commute keys")

func (l KeyLocks) sorted() KeyLocks {
	slices.Sort(l)
	return slices.Compact(l)
}

// keyLocksOf returns the buckets of the commute keys among locks. The result is not nil.
func keyLocksOf(locks []wire.DeclaredLock) KeyLocks {
	buckets := KeyLocks{}
	for _, lock := range locks {
		if lock.Mode == wire.Commute {
			buckets = append(buckets, crc32.ChecksumIEEE([]byte(lock.Key))%keyBuckets)
		}
	}
	return buckets.sorted()
}

// keyLocks returns what each phase of the branch must lock.
func (p plan) keyLocks() (locks KeyLocks) {
	for _, in := range p {
		locks = append(locks, keyLocksOf(in.locks)...)
	}
	return locks.sorted()
}

// storedKeyLocks returns the key locks of a reservation from its stored record.
func storedKeyLocks(record []reserved) (locks KeyLocks) {
	for _, entry := range record {
		locks = append(locks, entry.Locks...)
		if entry.Locks != nil {
			continue
		}
		for _, key := range entry.Keys { // 0.5.0 stored only the keys, and not their modes
			locks = append(locks, keyLocksOf(canonicalForms(key))...)
		}
	}
	return locks.sorted()
}

// canonicalForms returns the commute locks for a result of invocation.keys, in which the arguments are JSON.
func canonicalForms(key string) []wire.DeclaredLock {
	asWritten := []wire.DeclaredLock{{Key: key, Mode: wire.Commute}}
	params, payload := map[string]string{}, declare.Payload{}
	for at := strings.IndexAny(key, `"[`); at >= 0; at = strings.IndexAny(key, `"[`) {
		var value json.RawMessage
		if json.NewDecoder(strings.NewReader(key[at:])).Decode(&value) != nil {
			return asWritten
		}
		name := fmt.Sprint("p", len(params))
		switch {
		case value[0] == '"':
			params[name] = "string"
		case value[1] == '"':
			params[name] = "string[]"
		default:
			params[name] = "json[]"
		}
		payload[name] = value
		key = key[:at] + "{" + name + "}" + key[at+len(value):]
	}
	derive, err := declare.Deriver(wire.Declaration{Params: params, Locks: []wire.DeclaredLock{{Key: key, Mode: wire.Commute}}})
	if err != nil {
		return asWritten
	}
	locks, err := derive(payload)
	if err != nil {
		return asWritten
	}
	return locks
}
