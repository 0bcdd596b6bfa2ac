// Package queue decides when a participant is called, independent of the protocol.
//
//	Call ──► queue of the service ──► slot ──► Transport.Send ─► done(Result)
//	         finish before prepare    at most      one request       exactly once
//	         both bounded             MaxInFlight  with a timeout
//
// A slow, hanging or hostile participant uses up only its own service's slots. Every service has its
// own queue and in-flight limit, and queued calls hold no goroutine. Some of each service's slots are
// reserved for commit, rollback and status, so that a flood of prepares cannot starve the calls that
// end transactions. Retries have their own queues and a bounded share of the slots, so that calls which
// keep failing cannot starve first attempts. All shards of a node share a service's queues.
//
// Package flow decides which call gets a free slot, and keeps calls from piling up inside a service. This package
// adds the goroutines, the clock and the transports. If a service has a declared rate, most calls also wait for a turn;
// see pacer.go.
//
// A service's actions have a separate queue and slots, with some reserved for undo. After-commit actions
// (messages) have a third set. Among those, messages that have timed out before have the lowest priority
// and get at most half of the slots.
package queue
