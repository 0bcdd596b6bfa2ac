// Package check verifies that a history of transactions, as observed by clients, is serializable in an
// order consistent with real time.
//
// Transactions append unique values to lists and read lists. A read reveals the order of all appends
// before it, so the version order is known and every dependency between two transactions can be inferred
// (Kingsbury and Alvaro, Elle, VLDB 2020):
//
//	ww       A appended to a key, and B appended next
//	wr       B read a list whose last value A appended
//	rw       A read a key before B's append
//	rt       A completed before B began
//	process  A precedes B in the same process
//
// A dependency cycle proves a violation, and its edges determine the kind of anomaly:
//
//	G0             only ww: dirty write
//	G1c            ww and wr: cyclic information flow
//	G-single       exactly one rw: read skew
//	G-nonadjacent  several rw, none adjacent: violates even snapshot isolation
//	G2-item        adjacent rw: write skew
//	…-process      the cycle needs a process edge
//	…-realtime     the cycle needs a real-time edge
//
// Other anomalies need no cycle: internal (a transaction contradicts itself), G1a (aborted read), G1b
// (intermediate read), dirty-update, duplicate, incompatible-order, garbage, lost-append and lost-update.
//
// A transaction with an unknown outcome counts as committed if any of its appends was read, and may take
// effect at any time after it began. Otherwise it is ignored.
package check
