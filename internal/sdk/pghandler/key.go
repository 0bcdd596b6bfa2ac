package pghandler

import (
	"fmt"
	"hash/maphash"
	"time"
)

// A watched transaction takes a shared advisory lock, by which a check finds its session. A process id would not do: behind
// a pooler, the client does not know it, and the process soon serves another client.

// The first arguments of the advisory locks. The second argument is a Key.
const (
	watchedClass = "1634954869" // held by a watched transaction
	checkedClass = "1634954870" // held by a check, for as long as it may cancel that transaction
)

// Key identifies a watched transaction among all clients of a database.
type Key int32

var keySeed = maphash.MakeSeed()

// KeyOf returns a random key that is always the same for one owner, such as a transaction or its connection. Repeating
// Unlimit with that key takes no further room in the server's lock table.
func KeyOf[T any](owner *T) Key {
	return Key(maphash.Comparable(keySeed, owner) >> 33) //nolint:gosec // 31 bits remain
}

// closeIfAbandoned makes the server end a wait whose client has died, and taken its Watcher with it. Other systems may reject
// this setting, and PostgreSQL 13 lacks it.
const closeIfAbandoned = `CASE WHEN pg_catalog.current_setting('client_connection_check_interval', true) = '0'
	AND pg_catalog.strpos(pg_catalog.version(), 'linux') > 0 THEN pg_catalog.set_config('client_connection_check_interval', '1s', true) END`

// Unlimit returns a statement that turns the lock timeout off, and lets a Watch of the key end lock waits instead. Both
// effects end with the transaction, or with a rollback to an earlier savepoint.
func (k Key) Unlimit() string {
	return fmt.Sprintf(`SELECT pg_catalog.set_config('lock_timeout', '0', true), pg_catalog.pg_advisory_xact_lock_shared(%s, %d), %s`,
		watchedClass, k, closeIfAbandoned)
}

// Lift is like Unlimit, but does nothing if the work has replaced the given lock timeout with its own.
func (k Key) Lift(timeout time.Duration) string {
	return k.Unlimit() + ` WHERE pg_catalog.current_setting('lock_timeout')::interval = ` + interval(max(timeout, time.Millisecond))
}

// Barrier returns a statement that waits for a running check of the key, and keeps further checks from canceling anything
// until the transaction ends. It does on the server what Watch.Stop does in the client. It is for a request that both runs
// work and ends the transaction, after which a pooler passes the session on.
func (k Key) Barrier() string {
	return fmt.Sprintf(`SELECT pg_catalog.pg_advisory_xact_lock_shared(%s, %d)`, checkedClass, k)
}
