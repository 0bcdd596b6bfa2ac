// Package arch enforces the architecture in tests: which packages may import which, what the pure ring
// may not do, and a few rules that no linter covers. Every new package needs an entry in Table. Each
// violation is reported with its position and a suggested fix.
//
//	sources --parse--> Tree --> Imports, Clock, Names, Comments, Skips, Notes
//	pure packages --type check--> Purity, MapOrder
package arch
