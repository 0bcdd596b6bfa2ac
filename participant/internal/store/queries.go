package store

import (
	"math"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/evidence"
)

// The tables of outcome rows.
const (
	OutcomeTable = "assent_outcome"
	ActionTable  = "assent_action"
)

// AmongMany is an SQL condition that takes evidence.MaxBranches transaction ids.
var AmongMany = `txn IN (?` + strings.Repeat(", ?", evidence.MaxBranches-1) + `)`

// These values of the column shards mark the rows of assent_watermark that are not watermarks. sdk/sql and older
// versions depend on them, and docs/internals/formats.md describes them. Store nothing new this way.
const (
	IncarnationRows = -2  // the highest incarnation of each cluster
	IdentityRow     = -3  // the identity of the data
	ServiceRows     = -4  // the services that use the database
	ProgressRows    = -5  // how far deletion has progressed in each scope
	RoleRows        = -6  // PostgreSQL: the role that ends each service's own branches
	ServerRow       = -6  // MySQL: the server on which the data was last used
	ReservationsRow = -7  // the database may have reservations
	QualifierRows   = -8  // MySQL: the bqual prefix of each service's own branches, and the database's name
	ReplicaWaitRows = -9  // MySQL: never stored; a transaction inserts and deletes one to wait for a replica
	MarksRow        = -10 // a check has found a mark, so the table of marks must not be created again

	CleanupFailureRows = -11 // written only by sdk/sql: why deletion fails in each scope
	JointQualifierRow  = -12 // MySQL: like QualifierRows, for joint commits, whose prepared branches lock this row
)

// Every insert of an outcome row consists of these lists. The lists have no closing parenthesis, because
// MySQL appends more columns.
const (
	InsertInto = `INSERT INTO assent_outcome
		(txn, branch, state, digest, op_count, one_phase, token, term, home, operations, results, reason, updated_ms`
	InsertValues = `?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?`
)

// Parts of the statements that close a group of reservations.
const (
	UpdateResults    = `UPDATE assent_outcome SET results = ? WHERE txn = ? AND branch = ?`
	IsBelowWatermark = `EXISTS (SELECT 1 FROM assent_watermark WHERE shards = ? AND shard IN (?, ?) AND forgotten > ?)`
)

const legacyScopeEnd = "4096" // the scopes of older versions are below this

// Queries are a participant's statements, in its database's SQL dialect.
type Queries struct {
	Insert, Read, Lock, Finish, Touch, Sync, Vote, Settle, InDoubt, InsertCluster, Claim,
	ReadForgotten, ReadForgottenAction, InsertForgotten, RaiseForgotten, RaiseQuietly,
	Services, Page, Find, Remove, ReadMany, Watermarks string
}

// All returns pointers to the statements, so that they can be rewritten.
func (q *Queries) All() []*string {
	return []*string{
		&q.Insert, &q.Read, &q.Lock, &q.Finish, &q.Touch, &q.Sync, &q.Vote, &q.Settle, &q.InDoubt, &q.InsertCluster, &q.Claim,
		&q.ReadForgotten, &q.ReadForgottenAction, &q.InsertForgotten, &q.RaiseForgotten, &q.Services, &q.Page, &q.Find, &q.Remove,
		&q.RaiseQuietly, &q.ReadMany, &q.Watermarks,
	}
}

// Hint puts a hint for the planner behind the table's name in each of the queries.
func Hint(hint string, queries ...*string) {
	for _, query := range queries {
		*query = strings.Replace(*query, "FROM "+OutcomeTable, "FROM "+OutcomeTable+" "+hint, 1)
	}
}

// PlainQueries returns the statements with ? placeholders, for a database that runs one write
// transaction at a time.
func PlainQueries() Queries {
	const raise = `UPDATE assent_watermark SET forgotten = ? WHERE shards = ? AND shard = ? AND forgotten < ?`
	return Queries{
		Insert: InsertInto + `) VALUES (` + InsertValues + `) ON CONFLICT DO NOTHING RETURNING '', TRUE`,
		Read:   ReadQuery,
		Lock:   ReadQuery,
		// One statement both locks the row and moves it out of prepared.
		Finish: FinishQuery("", "TRUE"),
		Touch:  `UPDATE assent_outcome SET state = ?, term = ?, token = ?, updated_ms = ? WHERE txn = ? AND branch = ?`,
		Vote:   `UPDATE assent_outcome SET state = ?, results = ?, reason = ? WHERE txn = ? AND branch = ?`,
		Settle: `UPDATE assent_outcome SET state = ?, digest = ?, op_count = ?, one_phase = ?, token = ?, term = ?,
			operations = ?, results = ?, reason = ?, updated_ms = ? WHERE txn = ? AND branch = ?`,
		InDoubt: `SELECT txn, branch, updated_ms, coalesce(reason, ''), ` + recordHead + ` FROM assent_outcome
			WHERE state = 'prepared' AND (txn > ? OR (txn = ? AND branch > ?)) AND (home < ` + legacyScopeEnd + ` OR home BETWEEN ? AND ?)
			ORDER BY txn, branch LIMIT ?`,
		InsertCluster:       `INSERT INTO assent_cluster (cluster) VALUES (?) ON CONFLICT DO NOTHING`,
		ReadForgotten:       `SELECT max(forgotten) FROM assent_watermark WHERE shards = ? AND shard IN (?, ?)`,
		ReadForgottenAction: `SELECT max(w.forgotten) FROM assent_watermark w WHERE ` + OfAction,
		InsertForgotten:     `INSERT INTO assent_watermark (shards, shard, forgotten) VALUES (?, ?, ?) ON CONFLICT DO NOTHING`,
		RaiseForgotten:      raise,
		RaiseQuietly:        raise, // never makes older snapshots fail
		Services:            `SELECT count(*) < 2 FROM assent_watermark WHERE shards = ?`,
		Page:                `SELECT txn FROM assent_outcome WHERE txn > ? AND txn < ? ORDER BY txn LIMIT 1 OFFSET ?`,
		Find:                `SELECT txn FROM assent_outcome WHERE ` + ForgottenCondition + ` ORDER BY txn LIMIT 1`,
		Remove:              `DELETE FROM assent_outcome WHERE ` + ForgottenCondition,
		ReadMany:            `SELECT txn, branch, state, one_phase FROM assent_outcome WHERE ` + AmongMany,
		Watermarks: `SELECT shards, shard, forgotten FROM assent_watermark
			WHERE shards > 0 AND (shard < ` + legacyScopeEnd + ` OR shard BETWEEN ? AND ?)`,
	}
}

// ForgottenCondition matches the rows that may be deleted in a range of transaction ids. A row that version 0.1.0 wrote
// names no service. It may belong to another service, whose transactions this service's watermark does not wait for.
// Such a row is therefore kept if its state is committed.
const ForgottenCondition = `txn >= ? AND txn <= ? AND txn < ? AND state <> 'prepared' AND (home = ? OR home BETWEEN ? AND ?
	AND home % ` + legacyScopeEnd + ` % ? = ? AND (home >= ` + legacyScopeEnd + ` OR state <> 'committed'))`

// OfAction is an SQL condition that matches an action's watermark. It takes the service's first scope, and the shard
// bits of the transaction's id.
const OfAction = `w.shards > 0 AND w.shard = ? + ? % nullif(w.shards, 0)`

// FinishQuery builds the statement that ends a prepared row. from goes between SET and WHERE, and alone
// is the expression that reports whether commits need no standby.
func FinishQuery(from, alone string) string {
	return `UPDATE assent_outcome
		SET state = ?, term = ?, token = CASE WHEN token < ? THEN ? ELSE token END, updated_ms = ? ` + from + `
		WHERE txn = ? AND branch = ? AND state = 'prepared' AND term <= ? AND (token <= ? OR ? = '')
		RETURNING operations, ` + alone
}

// ReadQuery selects the columns that ReadRow scans.
const ReadQuery = `SELECT state, digest, op_count, one_phase, token, term, operations, results, reason
	FROM assent_outcome WHERE txn = ? AND branch = ?`

// InboxQueries are an inbox's statements, in its database's SQL dialect.
type InboxQueries struct {
	Schema           []string
	Insert, Expire   string
	Before, After    string // surround the handler in place of a savepoint; optional
	WritesDuplicates bool   // a duplicate changes the row, and must commit

	// If Finish is set, a handler may commit by itself. Its id is then inserted with the time UnfinishedMs, and Finish sets the real
	// time after the handler, in place of a savepoint. IsUnfinished recognizes the error of Insert for a duplicate of such an id.
	// Restore takes the arguments of Insert, and writes the id again after a handler has rolled it back and then committed.
	Finish       string
	Restore      string
	IsUnfinished func(error) bool
}

// UnfinishedMs never expires, and overflows when a duplicate increments it. So that duplicate fails, in version 0.14.0 too.
const UnfinishedMs int64 = math.MaxInt64

const InboxInsert = `INSERT INTO assent_inbox (consumer, id_hash, handled_ms) VALUES (?, ?, ?)`
