// Package mysql has the backend drivers for MySQL and MariaDB, and their groups and own branches.
// It imports no database/sql driver.
//
//	wait for a slot ──► configure the session ──► XA START … XA PREPARE ──► keep the connection (MariaDB)
//
// Start with xa_driver.go for XA branches, and with driver.go for all others.
package mysql
