// Package arch enforces the architecture in tests: which packages may import which, what the pure ring
// may not do, and a few rules that no linter covers. The rules apply to folders, so most new packages
// need no entry in table.go. Each violation is reported with its position and a suggested fix.
//
//	sources --parse--> Tree --> Imports, Clock, Renames, Names, Comments, Skips, Notes
//	pure packages --type check--> Purity, MapOrder
package arch
