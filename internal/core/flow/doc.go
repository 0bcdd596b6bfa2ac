// Package flow decides how much work Assent accepts, and when it calls a service. It is pure: times are inputs, in
// microseconds of a monotonic clock. DESIGN.md has the reasons, and the scenario behind each constant.
//
//	request --> Limit, Pool --> Backlog --> log --> Lane --> service
//	            hard limits,    waiting             slots,      |
//	            fair shares     time                window      +--> Health, Retries
//
// The files:
//
//	limits     every limit that rejects a request, with its cause, flag, hint and retry delay
//	share      the fair-share rule
//	backlog    predicts the wait in a queue, and rejects new work for it
//	evidence   whether a queue has made transactions late, without which it rejects nothing
//	lane       which call to a service gets a free slot
//	order      which waiting call of one class goes first
//	profile    what a lane has learned about each action, and whether that lets a call start
//	window     keeps calls from piling up inside a service
//	throttle   spaces out calls while a quota is flooded
//	retries    the order in which failed calls are retried
//	health     whether a service, an instance or one kind of call is failing
//
// Package shard applies the first four to new work, and the last two to its calls and its outbox. Package queue runs the
// lanes with goroutines and transports, and package server limits the requests in flight.
package flow
