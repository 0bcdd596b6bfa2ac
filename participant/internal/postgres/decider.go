package postgres

import (
	"context"
	"database/sql"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/participant/internal/store"
)

// Other sessions can read only the gid and the locks of a prepared transaction. Older versions must be able to parse
// the gid, so the name of the deciding service is encoded in shared advisory locks instead. These locks block nothing,
// and survive a restart and a failover with their transaction. The first half of a lock's key is a position in the
// name, and the second half has the name's bytes at that position.

const (
	firstDeciderKey = 0x61736400 // "asd", followed by the position
	bytesPerLock    = 4
)

// lockDecider returns expressions to append to a SELECT list. They take the advisory locks that encode the name
// service, which may be empty.
func lockDecider(service string) string {
	var list strings.Builder
	for at := 0; at < len(service); at += bytesPerLock {
		var part [bytesPerLock]byte
		copy(part[:], service[at:])
		fmt.Fprintf(&list, ", pg_catalog.pg_advisory_xact_lock_shared(%d, %d)", firstDeciderKey+at, int32(binary.BigEndian.Uint32(part[:])))
	}
	return list.String()
}

// readDeciders selects the advisory locks of each prepared transaction. It links them to the transaction through the
// lock that every transaction has on its own id.
var readDeciders = fmt.Sprintf(`WITH held AS MATERIALIZED
		(SELECT * FROM pg_locks WHERE granted AND locktype IN ('transactionid', 'advisory'))
	SELECT p.gid, part.objid::bigint FROM pg_prepared_xacts p
		JOIN held own ON own.transactionid = p.transaction AND own.mode = 'ExclusiveLock'
		JOIN held part ON part.virtualtransaction = own.virtualtransaction
	WHERE p.database = current_database() AND part.locktype = 'advisory' AND part.objsubid = 2 AND part.mode = 'ShareLock'
		AND part.classid::bigint BETWEEN %d AND %d
	ORDER BY part.classid`, firstDeciderKey, firstDeciderKey+localcommit.MaxDeciderBytes)

// deciders returns the deciding service of each prepared transaction that has one, by gid.
func (d *preparedDriver) deciders(ctx context.Context) (byGID map[string]string, err error) {
	err = d.B.DB.OnPrimary(ctx, func(conn *sql.Conn) error {
		byGID = map[string]string{} // discard rows read over a connection that broke
		var gid string
		var part uint32
		return store.ForEachRow(ctx, conn, readDeciders, nil, []any{&gid, &part}, func() {
			byGID[gid] += strings.TrimRight(string(binary.BigEndian.AppendUint32(nil, part)), "\x00")
		})
	})
	if err != nil {
		return nil, fmt.Errorf("read the deciding services of prepared transactions: %w", err)
	}
	return byGID, nil
}
