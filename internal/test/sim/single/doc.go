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
//
// The model has these parts:
//
//   - The driver (home.go) calls Step, Apply, Ready and Advance as internal/node/driver does, and uses every freedom that
//     a driver has. It handles several events before taking Ready, uses a stale registry for BEGIN, skips a StepDown when
//     leadership returns, leads again in the same term after a failed append, and repeats a slow LEAD.
//   - The log (wal.go) makes proposals durable in order, after a delay. A crash keeps a random prefix of those in flight.
//     When leadership is lost without a crash, each proposal has one of three fates: it is lost, it becomes durable in the
//     old term, or it is appended in a later term, before or after that term's LEAD. A failed append may lose one proposal
//     and keep the next. An entry's bytes are overwritten after Apply. Snapshots are captured at any moment and written
//     later, and a restart reads the last snapshot and the log's tail.
//   - The oracle is a txn.State that applies every durable entry once, and never restores a snapshot. The process is
//     compared with the oracle at every restart and at random. Finally, the whole log is replayed.
//   - The network (network.go) loses, duplicates and reorders messages. It delays them by up to five minutes, so they can
//     arrive after their transaction has been forgotten.
//   - Participants (participant.go) follow the contract, including tombstones, terms and forgotten_below. They crash, hang,
//     stay down, and respond slowly or with garbage. Two kinds of participant violate the contract, though never both in
//     one run: one kind loses all its rows, and the other ends prepared branches on its own.
//   - Clients (clients.go) submit with every wait mode, query, roll back known and unknown ids, and stop waiting. They
//     retry immediately or after the id has expired, reuse an id with another body, and use ids from the future and the
//     past. They also register, change and remove services, and resolve hazards.
//   - Each seed chooses which faults occur and how often (options.go), which is known as swarm testing. In faults.go, aim
//     injects a fault while a decision or its acknowledgement is being appended, and outage stops participants together
//     with the leader.
package single
