package store

import (
	"fmt"

	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// A restore creates the tables long before they are complete. A missing row then proves nothing, and a new row may
// collide with a row of the dump. The end of a restore shows in two ways:
//
//   - pg_restore creates a table's key after its rows.
//   - Tools that create the keys first load the tables in alphabetical order, so the identity in assent_watermark comes last.
//
// Test suites empty every table under a running participant. So branches and actions need no identity while
// assent_watermark is still the table that the participant found at startup. A suite that creates the tables again
// looks like a restore, and must set AllowRecreatedTables. A check always needs the identity, as a mark does.

const incompleteDoc = "docs/guides/migrations.md#if-the-tables-are-incomplete"

// ErrIncomplete is the error of every call while the tables are incomplete.
var ErrIncomplete = protocol.Unavailable(fmt.Errorf("%w: one lacks its primary key, or assent_watermark lacks this database's identity; "+
	"if no restore is running, add the key or correct the DSN; "+
	"tests without local commits that recreate the tables can set --allow-recreated-tables (AllowRecreatedTables in Go): see %s",
	agentlink.ErrIncomplete, incompleteDoc))

// StillLoading returns the error of every call while a dump is being loaded over existing tables. table is the last
// table, which the dump has yet to replace.
func StillLoading(table string) error {
	return protocol.Unavailable(fmt.Errorf("%w: a dump has replaced them, but not yet the table %q; "+
		"if the load has ended without it, restart the agent or service: see %s", agentlink.ErrIncomplete, table, incompleteDoc))
}

// PrimaryKeys has the columns of each table's key.
var PrimaryKeys = map[string]string{
	OutcomeTable: "txn, branch", ActionTable: "txn, branch", "assent_watermark": "shards, shard", "assent_cluster": "one",
}

// MissingKey returns the startup error for a table in PrimaryKeys that has no primary key.
func MissingKey(table string) error {
	return fmt.Errorf("%w: %s has no primary key; if no restore is running, run ALTER TABLE %[2]s ADD PRIMARY KEY (%s): see %s",
		agentlink.ErrIncomplete, table, PrimaryKeys[table], incompleteDoc)
}
