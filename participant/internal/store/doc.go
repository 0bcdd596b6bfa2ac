// Package store defines what a participant stores in any SQL database: the outcome row and its encoding (row.go),
// and the statements for Assent's tables (queries.go). Packages sqlite, postgres and mysql adapt these in a Dialect.
//
// Older versions and sdk/sql use the same tables, so their format is permanent. The rules for changing a row are in
// package outcome.
package store
