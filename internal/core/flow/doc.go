// Package flow decides how much work Assent accepts, and when Assent calls a service. The package is pure: times are
// inputs, in microseconds of a monotonic clock. DESIGN.md explains the design, and the alternatives that were rejected.
//
// A tuning constant or refinement stays only if a test fails without it. The comments cite those tests, which are
// in this package, internal/test/sim/overload, internal/core/shard and internal/node/rm/queue.
//
//	request --> Limit, Pool --> Backlog --> log --> Lane --> service
//	            hard limits,    waiting             slots,      |
//	            fair shares     time                window      +--> Health, Retries
//
// Start with limits.go, which has every limit that rejects a request. Then read backlog.go, which rejects work that
// would wait too long, and lane.go, which decides which call gets a free slot.
//
// Package shard applies limits, fair shares and backlogs to new work, and tracks the Health of services. Package
// shard/outbox uses Retries and Health for messages. Package queue runs the lanes and pacers with goroutines and
// transports, package driver runs the lenders, and package server limits the requests in flight.
package flow
