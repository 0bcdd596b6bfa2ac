// Package discovery finds the nodes of a coordinator cluster and sends each request to a suitable one.
// The Go client, the participant SDK, the agents and the command line all use it, so they locate a
// coordinator in the same way. It is public and has no third-party dependencies, because users compile
// the first two into their programs.
//
//	configured: list, names, file, environment ──► seeds ──┐
//	                                                       ├──► pick ──► attempt ──► response
//	GET /v1/cluster of any node ──► members, leaders ──────┘      ▲         │
//	                                    ▲                         │   no connection, silence, 503
//	                                    └────── refresh ◄─────────┴─────────┘
//
// Every node accepts every request. A request goes to the leader of its transaction's home shard if that
// is known, otherwise to the node that responded last, otherwise to any node. A node that does not
// respond is skipped until a probe finds it healthy again, so that later requests do not wait for it too.
// Discovered nodes are preferred to the configured ones (the seeds), which may all be gone.
//
// Requests go to only one cluster: the one that the seeds belong to. A discovered address may lead to
// another cluster, so a node must identify its cluster before it receives a request or a token; see
// Credentials.
//
// When many submissions to one node are in flight, those that are ready at the same moment can share an HTTP
// request; see Request.Batchable.
//
// Answer.Refusal parses any unsuccessful response, whether it comes from a coordinator or a proxy.
//
// No goroutine runs while there are no requests. The view of the cluster is refreshed in the background
// when a request finds it outdated or wrong.
package discovery
