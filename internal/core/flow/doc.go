// Package flow decides how much work Assent accepts, and when Assent calls a service. The package is pure: times are
// inputs, in microseconds of a monotonic clock. DESIGN.md has the reasons, and the scenario behind each constant.
//
//	request --> Limit, Pool --> Backlog --> log --> Lane --> service
//	            hard limits,    waiting             slots,      |
//	            fair shares     time                window      +--> Health, Retries
//
// The files:
//
//	limits     every limit that rejects a request, with its cause, flag, hint and retry delay
//	share      the fair-share rule
//	backlog    predicts the wait in a queue, and rejects new work that would wait too long
//	evidence   whether a queue has made transactions late; until then, its backlog rejects nothing
//	lane       which call to a service gets a free slot
//	order      which waiting call of one class goes first
//	profile    what a lane has learned about each action, and whether that lets a call start
//	window     keeps calls from piling up inside a service
//	throttle   spaces out calls while an undeclared quota is flooded
//	pacer      holds a node's turns for a service with a declared rate
//	lender     divides those turns among the nodes
//	retries    the order in which failed calls are retried
//	health     whether a service, an instance or one kind of call is failing
//	heap       a generic heap from which any item can be removed
//
// Package shard applies limits, fair shares and backlogs to new work, and tracks the Health of services. Package
// shard/outbox uses Retries and Health for messages. Package queue runs the lanes and pacers with goroutines and
// transports, package driver runs the lenders, and package server limits the requests in flight.
package flow
