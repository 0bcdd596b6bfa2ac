// Package exhaust is a model checker for the real pure core (shard.Shard over txn.State). It explores
// every interleaving of events for small configurations: one or two transactions, two participants and
// two nodes.
//
//	choices: client request | proposal commits | call delivered, duplicated, completed or
//	         timed out | timer, deadline | crash, deposed leader, lost or late proposals |
//	         mark, local commit or rollback | backup, restore | a step in ending an orphan
//	state -- choice --> state'    checked, fingerprinted, expanded once
//
// A second, smaller model (skew.go) has two shards, and restores them from a backup that captures them at
// different moments.
//
// The search is breadth-first, so a violation is reported with a shortest sequence of choices that leads
// to it. The core cannot be cloned, so the search returns to a state by replaying its choices from the
// start. This works because every input, including time, is passed as a value.
//
// Two states are considered equal if they print the same: shard.String plus the model's own state, with
// times omitted. As a result, timers that are due at different times fire only in the order of one
// representative state. A timer is still interleaved with all other events in every order.
//
// The oracle keeps its own records, based on the output of txn.Describe, the calls, the responses and the
// participants' rows. It does not rely on the core to decide what is correct.
package exhaust
