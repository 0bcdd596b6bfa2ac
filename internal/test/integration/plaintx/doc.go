// Package plaintx tests that a Go program behaves the same inside Assent as inside its own transaction.
//
//	           +--> the library's plain transaction --> Outcome --+
//	Program ---+                                                  +--> equal, unless the program lists a Difference
//	           +--> each way of taking part ----------> Outcome --+
//
// Each program runs with a commit. If its plain transaction can commit, it also runs with an abort. A listed difference
// must occur, exactly as it is listed.
//
// programs.go has the programs, ways.go and handlers.go the ways, and table.go compares their outcomes. A Library
// adapts a database library. This package's tests cover database/sql and pgx, and the module examples/gorm runs the
// same table with GORM.
package plaintx
