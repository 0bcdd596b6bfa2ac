package backend

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Several services may store their outcomes in one database, and the coordinator sends each service its own watermarks.
// The home column of an outcome row therefore holds a "scope", a number that identifies both service and shard. The
// scope modulo the shard count equals the shard, as older versions expect. The scope's upper bits identify the service.
// Rows written by older versions have a value below 4,096.

const (
	scopeBits = 20 // each service has 1<<scopeBits scopes
	noShard   = -1 // matches no scope

	// actionScopeOffset is the offset of a service's scopes for actions, which follow those for prepared
	// branches. An action's row stores the shard bits of its id without reducing them modulo the shard
	// count, because Mark does not know that count.
	actionScopeOffset = 1 << (scopeBits - 1)

	// markScopeOffset is the offset of the scopes under which the deletion of marks stores its progress, one for each shard.
	markScopeOffset = 3 << (scopeBits - 2)
)

// firstScope returns the lowest of a service's scopes. The marks of package localcommit compute it too, in SQL.
func firstScope(service string) int64 {
	sum := sha256.Sum256([]byte(service))
	return int64(binary.BigEndian.Uint64(sum[:])>>(scopeBits+4)|1) << scopeBits
}

// ShardScope returns the value of the home column for this service's rows of shard h.
func (b *Backend) ShardScope(h protocol.Home) int64 {
	shards := int64(h.Shards)
	if b.Actions {
		return b.FirstScope + int64(h.Shard)
	}
	return b.FirstScope + (int64(h.Shard)+shards-b.FirstScope%shards)%shards
}

// Scope is ShardScope for a call's branch.
func (b *Backend) Scope(c *Call) int64 {
	if b.Actions {
		return b.FirstScope + int64(protocol.RandA(c.Transaction))
	}
	if c.Home.Shards == 0 {
		return int64(protocol.RandA(c.Transaction))
	}
	return b.ShardScope(c.Home)
}
