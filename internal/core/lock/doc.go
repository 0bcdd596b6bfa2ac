// Package lock implements the lock table of one shard: the holders of each key and the queue of its waiters.
// The table is replicated state, so it is deterministic: it uses no clock, goroutine or map iteration order.
// The same calls produce equal tables, and equal tables produce byte-identical snapshots.
//
//	needs --Fold--> set --Claim---> node 1 --> node 2 --> ... --> granted
//	                    --Extend--> |   ^
//	                    conflicting |   | the head of the queue is served
//	                                v   | (direct hand-off)
//	                              queue of the node
//	                                    ^
//	       Release (one service), Drop -+-> woken: the owners now granted
//
// Keys form a hierarchy of nodes. The key "service/a/b" is locked in mode S, U, X or C, and its ancestors
// "service/a" and "service" in the matching intention mode (see Mode). A claim is one transaction's entry in
// the table. It acquires the nodes of its folded set one at a time, in byte order of their paths, and has at
// most one outstanding request.
//
// A one-shot transaction claims once. An interactive transaction extends its claim with each step; the code
// says that the claim has "grown". A step requests only what the claim's locks on the node or its ancestors
// do not already cover. A node that is held in a weaker mode is converted to the join of both modes (IS to
// IX, S to X, IX and S to SIX). The weaker mode stays held while the conversion waits.
//
// Mode U is for reading now and writing later. Two claims that hold S and request X deadlock; two that
// request U do not. U applies to the whole subtree: a new reader of a key below the node waits at the node in
// mode IS, while a reader that already holds IS there continues. The number of readers that block the upgrade
// can therefore only fall.
//
// To the table, an owner is just an id: it knows neither a transaction's home shard nor whether it is
// prepared. It reports which claim blocks an older one, and which member of a cycle is the youngest. The
// caller decides whether that transaction can still yield, and how.
//
// # Grant order
//
// A request is granted if it is compatible with all holders and with all waiters ahead of it. A queue is
// served oldest first, by the claim's age and then by id, so an arriving older claim overtakes any number of
// younger waiters. This cannot starve a waiter. Later transactions are younger and a retry keeps its age, so
// the set of transactions that can overtake it only shrinks.
//
// Conversions queue ahead of all other requests, oldest first, and no other request overtakes them: the other
// waiters wait for the node's holders anyway, and converting claims are holders. A conversion thus overtakes
// a waiter only where its claim was already ahead of it.
//
// # Wound-wait
//
// An older claim wounds a younger claim that it waits for, which must yield if it still can. A younger claim
// waits for an older one (Rosenkrantz, Stearns, Lewis, 1978). In every wait cycle, however many tables it
// spans, some older claim waits for a younger one. If the younger one cannot yield, it is either prepared, and
// waits for nothing, or is already ending. So no cycle persists, and tables need not consult each other. There
// is no grace period for the younger claim to finish: delays of 5 to 200 ms reduced throughput in the
// simulation in policy_test.go.
//
// Logs written before wound-wait was enabled must replay under the earlier policy, which a table follows until
// WoundWait is called: only the victim of a cycle within this table yields, and incompatible older claims
// overtake a waiter at most 8 times.
//
// An edge from an older to a younger claim can appear at only two moments:
//
//   - A claim begins to wait. The holders and the conversions ahead of it may be younger. The other waiters
//     ahead are older, since it has overtaken the younger ones (except in a queue that formed before
//     WoundWait was called).
//   - A claim converts its lock on a node, or begins to wait for that. Older waiters at the node may conflict
//     with the new mode although they did not conflict with the old one.
//
// Every other change adds edges towards a claim that is being granted a lock. If the lock is granted on
// arrival, the waiters that conflict with it are younger, because it would have queued behind older ones. If
// it is granted from the queue, the conflicting waiters behind it were already waiting for it, and the waiters
// that remain ahead of it do not conflict. NextWound therefore examines only these two cases. The model test
// examines all edges.
//
// # Why wounding terminates
//
// NextWound examines conversions first, and then the oldest claim that has begun to wait. Call a claim at rest
// if it waits for no younger claim that can yield. When a claim e is examined, all older claims are at rest.
// A claim that yields then is younger than e, and its locks go to claims that were waiting for it. None of
// those is older than e, or it would not have been at rest. So the claims older than e stay where they are,
// and e itself does not yield again during this command.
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
// The victim of a cycle is its youngest member. If it is one-shot, Restart releases all its locks, hands them
// to their waiters, and claims the same set again with the same age. The claim then overtakes only younger
// waiters, and is granted nothing that an older claim ahead of it waits for. So at that moment only younger
// claims wait for it, and it is not the youngest member of any cycle.
//
// Nor can restarts continue forever within one command. Suppose that they did, and take the oldest claim that
// is restarted infinitely often, at a moment when all older claims have come to rest. Each older claim that
// blocks it still waits where it did when the claim was restarted. It did not wait for the claim then, and does
// not later, because the claim is granted nothing from a queue while a conflicting older waiter is ahead of it.
// So the claim is not the youngest member of any cycle, and is not restarted again.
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
