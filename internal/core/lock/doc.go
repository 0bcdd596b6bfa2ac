// Package lock implements the lock table of one shard: the holders of each key and the queue of its waiters.
// The table is replicated state, so it is deterministic: it uses no clock, goroutine or map iteration order.
// The same calls produce equal tables, and equal tables produce byte-identical snapshots.
//
//	needs --Normalize--> set --Claim---> node 1 --> node 2 --> ... --> granted
//	                         --Extend--> |   ^
//	                         conflicting |   | the head of the queue is served
//	                                     v   | (direct hand-off)
//	                                   queue of the node
//	                                         ^
//	            Release (one service), Drop -+-> woken: the owners now granted
//
// Keys form a tree, and a "node" in this package is a node of that tree. The key "service/a/b" is locked in mode S, U,
// X or C, and its ancestors "service/a" and "service" in the matching intention mode (see Mode). A claim is the locks
// that one transaction, the claim's owner, holds or has requested in this table. A claim acquires the nodes of its lock
// set (see Normalize) one at a time, in byte order of their paths, and has at most one outstanding request.
//
// A one-shot transaction requests all its locks at once. An interactive transaction extends its claim with each step;
// the code says that the claim has "grown". A step requests only what the claim's locks on the node or its ancestors do
// not already cover. A lock that is held in a weaker mode is upgraded, which the code calls a conversion. The new mode
// is the Join of both modes (IS to IX, S to X, IX and S to SIX). The weaker mode stays held while the conversion waits.
//
// Mode U is for reading now and writing later. Two claims that hold S and request X deadlock; two that
// request U do not. U applies to the whole subtree: a new reader of a key below the node waits at the node in
// mode IS, while a reader that already holds IS there continues. The number of readers that block the upgrade
// can therefore only fall.
//
// To the table, an owner is just an id. The table knows neither a transaction's home shard nor whether the transaction
// is prepared. The table reports which claim blocks an older claim, and which member of a cycle is the youngest. The
// caller decides whether that transaction can still yield (give up its locks), and how.
//
// # Grant order
//
// A request is granted if it is compatible with all holders and with all waiters ahead of it. A queue is
// served oldest first, by the claim's age and then by id, so an arriving older claim overtakes any number of
// younger waiters. This cannot starve a waiter. Later transactions are younger and a retry keeps its age, so
// the set of transactions that can overtake it only shrinks.
//
// Conversions queue ahead of all other requests, oldest first, and no other request overtakes them. That is fair
// because a converting claim already holds the node, and the other waiters wait for the node's holders anyway. A
// conversion thus overtakes only waiters that its claim was already ahead of.
//
// # Wound-wait
//
// An older claim that waits for a younger claim wounds it: the younger claim must yield if it still can. A younger
// claim simply waits for an older claim (Rosenkrantz, Stearns, Lewis, 1978). In every wait cycle, however many tables
// it spans, some older claim waits for a younger claim. If the younger claim cannot yield, its transaction is either
// prepared, and waits for nothing, or is already ending. So no cycle persists, and tables need not consult each other.
// There is no grace period for the younger claim to finish: delays of 5 to 200 ms reduced throughput in the simulation
// in policy_test.go.
//
// Logs written before wound-wait was enabled must replay under the earlier policy, which a table follows until
// WoundWait is called: only the victim of a cycle within this table yields, and incompatible older claims
// overtake a waiter at most 8 times.
//
// In the wait-for graph, an edge from an older to a younger claim can appear at only two moments:
//
//   - A claim begins to wait. The holders and the conversions ahead of it may be younger. The other waiters
//     ahead are older, since it has overtaken the younger ones (except in a queue that formed before
//     WoundWait was called).
//   - A claim converts its lock on a node, or begins to wait for that. Older waiters at the node may conflict
//     with the new mode although they did not conflict with the old one.
//
// Every other change adds edges only towards a claim c that is being granted a lock. If c gets the lock on arrival, the
// conflicting waiters are younger than c, because c would have queued behind older waiters. If c gets the lock from the
// queue, the conflicting waiters behind c were already waiting for c, and the waiters that remain ahead of c do not
// conflict. NextWound therefore examines only the two moments in the list. The model test examines all edges.
//
// # Why wounding terminates
//
// NextWound examines conversions first, and then the oldest claim that has begun to wait. Call a claim "at rest" if it
// waits for no younger claim that can yield. When a claim e is examined, all older claims are at rest. A claim r that
// yields then is younger than e, and the locks of r go to claims that were waiting for r. None of those waiters is
// older than e, because such a waiter would not have been at rest. So the claims older than e stay where they are, and
// e itself does not yield again while the current log command is applied.
//
// Now let r yield to e at node n. If r is one-shot, it requests the same nodes in the same order, and waits at
// n or earlier, since by then e holds n or is ahead in its queue. r acquires nothing after n and e requests
// nothing before n, so e does not meet r again. If r has grown, it aborts, and from then on the caller reports
// that it cannot yield. So for each pair of claims the younger yields to the older at most once per command,
// and the number of wounds is less than the square of the number of claims. This would not hold if the
// youngest were examined first. (Cycles are broken outside this order; see below for why that terminates.)
//
// # Deadlock detection
//
// A cycle within the table is reported before any wound, so that only its youngest member yields, and learns
// that the cause was a deadlock. The wait-for graph has an edge from each waiting claim to every other claim
// that holds its node, or is queued ahead of it, in a conflicting mode. The waiters ahead matter: a cycle can
// close through a claim that is only queued.
//
// Claims that never grew cannot form a cycle. Order the outstanding requests by (node, position in its queue).
// A waiter at node n waits for a holder of n or for a waiter nearer the head of n's queue. A holder of n that
// is itself waiting does so at a node after n, since it acquires its nodes in ascending order and none twice.
// A waiter ahead has the same node and an earlier position. So each edge leads to a later node or an earlier
// position, and no path returns to its start. The search is skipped while no claim has grown.
//
// Otherwise a cycle can appear only when one of its members begins to wait. Every other change adds edges
// towards a claim that has just been granted a lock, and closes no cycle unless that claim waits again:
//
//   - A hand-off turns a waiter into a holder. The conflicting waiters behind it were already waiting for
//     it. The waiters that remain ahead of it conflict in neither direction.
//   - A granted conversion strengthens a lock. All new edges lead to its claim, which is either fully
//     granted or begins to wait at its next node.
//   - An older claim or a conversion that overtakes waiters gains edges from them, and begins to wait.
//   - Release, Drop and Abandon only remove edges.
//
// NextCycle therefore searches only from the claims that began to wait since its last call. The search is
// breadth first, so it finds a shortest cycle. It starts only if another claim may be waiting for this one, and
// visits each slot at most once per mode. If two claims convert S to X at one node, the second closes a cycle,
// and the younger is immediately found to be the victim.
//
// # Why breaking cycles terminates
//
// The victim of a cycle is its youngest member. If the victim is one-shot, Restart releases all its locks, hands them
// to their waiters, and requests the same set again with the same age. The victim then overtakes only younger waiters,
// and is granted nothing that an older claim ahead of it waits for. So at that moment only younger claims wait for the
// victim, and the victim is not the youngest member of any cycle.
//
// Nor can restarts continue forever within one command. Suppose that they did, and let v be the oldest claim that is
// restarted infinitely often. Take a moment when all older claims have come to rest. Each older claim that blocks v
// still waits where it did when v was restarted. That older claim did not wait for v then. Nor does it later, because v
// is granted nothing from a queue while a conflicting older waiter is ahead of v. So v is not the youngest member of
// any cycle, and is not restarted again.
//
// # Why there are no range locks
//
// A key such as "accounts/[100,200)" is rejected with ErrKeyRange. What lies between 100 and 200 depends on a
// key order (numbers, dates, text in some collation) that each service defines for itself. The table would
// have to share that order, and as replicated state could never change it. Hierarchical keys serve the same
// purpose: make the range a segment, as in "accounts/1xx/150", and lock "accounts/1xx". That also protects
// against phantoms, and costs one lookup, whereas overlapping ranges need a search. A lock on "accounts"
// covers any range that no segment does.
//
// # Cost
//
// An uncontended claim costs one map lookup per node. Queues are intrusive lists with per-mode counts, so
// joining at the tail, leaving and handing off do not depend on the queue's length. An older claim walks past
// the waiters that it overtakes. A claim that grows also indexes its nodes in a map, so the cost of a step
// depends only on what it adds. A claim that begins to wait is compared with the conversions ahead of it and,
// if any holder conflicts, once with each holder.
package lock
