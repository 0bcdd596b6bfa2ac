// Package writes holds the statements with which every SDK asks a database whether a join has changed rows. They need no
// privilege and nothing in the schema. See "Calls" in sdk/sql/README.md.
//
// The Go client imports this package, so its tests are in the parent directory: their dependencies would end up in every
// user's go.sum.
package writes

import _ "embed" // for go:embed

// PostgreSQL returns one text. If two readings in one transaction differ, that transaction has changed rows between them.
// Without track_counts, all readings differ.
//
//go:embed postgres.sql
var PostgreSQL string

// MySQL returns the names and values of the session's counters. Those that begin with Com_ count statements, and the
// others count rows. A write raises both sums. A query's internal temporary table raises only the rows, and an UPDATE
// without a match only the statements.
//
//go:embed mysql.sql
var MySQL string
