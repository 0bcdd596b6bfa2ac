package mysql

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/backend"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/store"
)

// xaFormat is the formatID of this package's XIDs: "ASNT". MariaDB requires it to be below 2^31.
const xaFormat = 0x41534e54

// XA names, begins and prepares the XA transactions of one database, and limits the connections that they hold.
type XA struct {
	Qualifier string // the prefix of every bqual; identifies the database on its server
	Attached  attachedBranches

	server *Server
	active sync.Map // *sql.Tx to *Tx
	slots  xaSlots
}

// newXA returns the XA for the database with the given identity.
func newXA(m *Server, identity string) *XA {
	// XA RECOVER lists the transactions of the whole server, so an XID must identify its database. The identity alone
	// is not enough, because a copy of the database has the same identity.
	database := m.Variables["database"]
	if m.Variables["lower_case_table_names"] != "0" {
		database = strings.ToLower(database)
	}
	sum := sha256.Sum256([]byte(identity + "/" + database))
	slots, _ := strconv.Atoi(m.Variables["max_connections"])
	slots = max(slots/2, 1)
	if conns := m.db.Stats().MaxOpenConnections; conns > 0 {
		slots = min(slots, conns-2) // leaves the reserved connection, and one to end branches
	}
	return &XA{
		server: m, Qualifier: hex.EncodeToString(sum[:16]) + ":",
		slots: xaSlots{limit: slots, reserveLast: m.MariaDB},
	}
}

// XID returns the branch's XID as written in statements. The gtrid is the cluster followed by the
// transaction without its hyphens, which is exactly the limit of 64 bytes.
func (x *XA) XID(c *backend.Call) string {
	return fmt.Sprintf("X'%x',X'%x',%d", c.Cluster+strings.ReplaceAll(c.Transaction, "-", ""),
		x.Qualifier+strconv.FormatUint(uint64(c.Branch), 10), xaFormat)
}

// parseXID parses a row of XA RECOVER, and reports whether it is a branch of this database.
func (x *XA) parseXID(format int64, gtridLength int, data string) (b backend.InDoubt, ours bool) {
	const length = 64
	if format != xaFormat || gtridLength != length || len(data) < length {
		return b, false
	}
	id := data[32:length]
	number, ours := strings.CutPrefix(data[length:], x.Qualifier)
	branch, err := strconv.ParseUint(number, 10, 32)
	b = backend.InDoubt{
		Cluster:     data[:32],
		Transaction: id[:8] + "-" + id[8:12] + "-" + id[12:16] + "-" + id[16:20] + "-" + id[20:],
		Branch:      uint32(branch),
	}
	return b, ours && err == nil && protocol.ValidCluster(b.Cluster) && protocol.ValidID(b.Transaction)
}

// Begin begins the branch's XA transaction.
func (x *XA) Begin(ctx context.Context, level sql.IsolationLevel, idle time.Duration, c *backend.Call) (*Tx, error) {
	if err := x.takeSlot(ctx, c); err != nil {
		return nil, err
	}
	var t *Tx
	onEnd := func(attached bool) {
		if c.Kind == outcome.Execute {
			x.slots.endOpen()
		}
		if attached {
			x.Attached.add(c.BranchKey, t, x.slots.free)
		} else {
			x.slots.free()
		}
	}
	t, err := x.server.Begin(ctx, level, idle, x.XID(c))
	if err != nil {
		onEnd(false)
		return nil, err
	}
	x.active.Store(t.SQL, t)
	t.onEnd = func(attached bool) {
		x.active.Delete(t.SQL)
		onEnd(attached)
	}
	return t, nil
}

// Unstarted returns the XA transaction of tx if its start is pending, and otherwise nil.
func (x *XA) Unstarted(tx *sql.Tx) *Tx {
	if t, ok := x.active.Load(tx); ok && t.(*Tx).pending != nil {
		return t.(*Tx)
	}
	return nil
}

// Prepare prepares a transaction from Begin. It may be prepared even if an error is returned.
func (x *XA) Prepare(ctx context.Context, tx *sql.Tx) error {
	t, _ := x.active.Load(tx)
	return t.(*Tx).prepare(ctx)
}

// preparesEarly reports whether tx is an XA transaction whose XA PREPARE will not wait for the replica.
func (x *XA) preparesEarly(tx *sql.Tx) bool {
	t, ok := x.active.Load(tx)
	return ok && t.(*Tx).logging.earlyPrepare
}

// Recover returns this database's prepared branches, without their ages.
func (x *XA) Recover(ctx context.Context, conn store.Querier) (list []backend.InDoubt, err error) {
	columns, visit := x.recoverScanner(&list)
	err = store.ForEachRow(ctx, conn, `XA RECOVER`, nil, columns, visit)
	return list, err
}

// recoverScanner returns the arguments with which store.ForEachRow scans the rows of XA RECOVER, and adds this
// database's branches to list.
func (x *XA) recoverScanner(list *[]backend.InDoubt) (columns []any, visit func()) {
	var format int64
	var gtridLength, bqualLength int
	var data string
	return []any{&format, &gtridLength, &bqualLength, &data}, func() {
		if b, ours := x.parseXID(format, gtridLength, data); ours {
			*list = append(*list, b)
		}
	}
}
