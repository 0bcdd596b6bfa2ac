package store

import (
	"context"
	"database/sql"
	"strings"
	"time"

	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Dialect holds a database's statements, errors and limits. Logic that differs between databases belongs in the
// backend.Driver.
type Dialect struct {
	Name            string
	Schema          []string
	SingleWriter    bool // one write transaction at a time: queue in the process instead of polling for the lock
	MayEndTxEarly   bool // the database may end a local transaction in the middle of the work; see package sqlite
	ShortInsertWait bool // Queries.Insert shortens the lock timeout, and Queries.ReadForgotten resets it
	LocksHiddenRows bool // Queries.Lock waits for the uncommitted row of a prepared transaction
	ReservedConns   int  // connections that the driver keeps for itself
	Inbox           InboxQueries

	Queries       func(Timeouts) Queries
	Options       func(level sql.IsolationLevel) *sql.TxOptions
	List          func(encoded []byte) any             // converts a JSON list to a query argument; nil is NULL
	Retryable     func(err error) bool                 // the transaction had no effect and may succeed if retried
	LockTimeout   func(err error) bool                 // a lock wait timed out
	RefusalReason func(err error) (reason string)      // why a prepare's error is a no vote; empty if it is not
	LimitIdle     func(limit time.Duration) string     // a SELECT that has the server end the transaction once it is idle that long; optional
	Probe         string                               // run last before a commit; fails if that would roll back; optional
	CheckTables   func(context.Context, Querier) error // rejects a database because of its contents; optional

	// MakeDurable runs before each local transaction, if every connection has its own setting for durable commits.
	MakeDurable func(context.Context, *sql.Conn) error

	// These fields are set if query plans depend on statistics in ways that a statement's text cannot prevent.
	PreferIndexes string // makes the rest of its transaction use indexes
	LateIndex     *LateIndex

	// ReadRun selects two values: a text that changes whenever the data may have gone back in time, and whether the
	// server is a standby. For a database without a server, the statements of StartRun change that text whenever a
	// process starts.
	ReadRun  string
	StartRun []string

	// ReadCreation selects a text that changes when assent_watermark is created again, but not when the table is only
	// emptied. ReadCreation is optional.
	ReadCreation string

	// These fields are set if the server may be a standby. Every read-only server counts as a standby.
	Standby    string           // a query that selects whether the server is a standby
	IsStandby  func(error) bool // reports whether an error shows that the server is a standby
	ErrStandby error

	// These are set if a cursor keeps the work from committing; see package postgres.
	CommitGuard  string // the statement that declares the cursor
	CheckGuard   func(context.Context, *sql.Tx) error
	IsGuardError func(error) bool

	// TxOpen reports whether tx is still the transaction that wrote state to the branch's row in table.
	TxOpen func(ctx context.Context, tx *sql.Tx, table string, key protocol.BranchKey, state string) (bool, error)
}

// LateIndex is an index of the prepared rows that Schema does not create.
type LateIndex struct {
	// Needed selects whether it is time to build the index. Its argument says whether the query may lock the table to
	// measure the table's size.
	Needed    string
	Statement string // for an administrator, if Build fails
	Build     func(ctx context.Context, db *sql.DB, poolSize int) error
}

// ActionSchema returns the statements that create the table for actions if it is missing.
func (d *Dialect) ActionSchema() []string {
	var schema []string
	for _, statement := range d.Schema {
		schema = append(schema, strings.ReplaceAll(statement, OutcomeTable, ActionTable))
	}
	return schema
}

// Timeouts are the timeouts of a local transaction that runs the service's work.
type Timeouts struct {
	Lock      time.Duration
	Statement time.Duration // 0 keeps the session's setting
}
