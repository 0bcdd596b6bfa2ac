// Package localtx runs local transactions on any of the supported databases, for participants and inboxes.
//
//	Transact ──► wait for the single writer ──► connect ──► BEGIN ──► f ──► COMMIT
//	                                               ▲                  │
//	                                               └───── Retry ◄─────┘
//
// Start with transact.go. The package does not read or write outcome rows.
package localtx
