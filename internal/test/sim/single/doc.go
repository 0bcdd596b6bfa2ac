// Package single simulates one shard. It runs the real pure core against a modelled log, network,
// participants and clients, in virtual time on one goroutine. The same seed produces the same run, step
// by step.
//
//	clients --> shard.Shard --> log (slow commits, lost appends, leader changes, crashes)
//	   ^           |    ^
//	   |           v    |
//	auditor <-- calls, responses (lost, duplicated, delayed by minutes) <--> participants
//
// A run has two phases. In the safety phase, every fault that the seed's options enable is injected, and
// the auditor checks safety at every event. In the liveness phase the faults stop: every transaction must
// end, every lock must be released, and every request must get a response.
//
// The auditor is independent of the core. It has its own log decoder and keeps its own records of the
// responses that clients received and the work that participants did.
package single
