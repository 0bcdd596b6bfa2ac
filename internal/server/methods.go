package server

import (
	"context"
	"net/http"

	"google.golang.org/grpc"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/auth/access"
)

// method describes a request that clients can make. It is either an RPC of the proto file together with its
// annotated route, or a page that is served only over HTTP.
type method struct {
	name    string // name of the RPC or page
	rule    rule
	verb    string
	pattern string
	query   []string // accepted query parameters
	work    workClass
	serve   func(s *Server, ctx context.Context, r *request) (any, error)

	// page replaces serve if the response is not JSON, or must be available even under overload. It
	// receives every request that its rule allows, and bypasses admission control unless it calls receive.
	page func(s *Server, m *method) http.Handler
}

// reads reports whether the request is read-only.
func (m *method) reads() bool { return m.verb == http.MethodGet }

// methods is the table of all requests. The REST routes, the gRPC interceptor and the tests are driven by it.
// The entries are grouped by the file that holds their handlers.
var methods = []method{
	// transactions.go
	{name: "SubmitTransaction", rule: needs(access.Submit), verb: http.MethodPost, pattern: "/v1/transactions", work: submission, serve: submitTransaction},
	{name: "GetTransaction", rule: needs(access.Submit | access.Register | access.Read), verb: http.MethodGet, pattern: "/v1/transactions/{id}", serve: getTransaction},
	{
		name: "ListTransactions", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/transactions", serve: listTransactions,
		query: []string{"state", "service", "page_size", "page_token", "newest_first", "older_than", "reason"},
	},
	{name: "RollbackTransaction", rule: needs(access.Submit | access.Register | access.Operate), verb: http.MethodPost, pattern: "/v1/transactions/{id}/rollback", serve: rollbackTransaction},

	// settle.go
	{name: "ResolveTransaction", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/transactions/{id}/resolve", serve: resolveTransaction},
	{name: "SettleBranch", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/transactions/{id}/branches/{branch}:settle", serve: settleBranch},
	{name: "RetryBranch", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/transactions/{id}/branches/{branch}:retry", serve: retryBranch},

	// steps.go
	{name: "BeginTransaction", rule: needs(access.Submit), verb: http.MethodPost, pattern: "/v1/transactions:begin", work: submission, serve: beginTransaction},
	{name: "EnlistOperations", rule: needs(access.Submit), verb: http.MethodPost, pattern: "/v1/transactions/{id}/operations", work: step, serve: enlistOperations},
	{name: "AcquireLocks", rule: needs(access.Submit), verb: http.MethodPost, pattern: "/v1/transactions/{id}/locks", work: step, serve: acquireLocks},
	{name: "CommitTransaction", rule: needs(access.Submit), verb: http.MethodPost, pattern: "/v1/transactions/{id}/commit", serve: commitTransaction},
	{name: "HeartbeatTransaction", rule: needs(access.Submit), verb: http.MethodPost, pattern: "/v1/transactions/{id}/heartbeat", serve: heartbeatTransaction},

	// locks.go
	{name: "ListLocks", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/locks", query: []string{"service", "key", "waited", "page_size", "page_token"}, serve: listLocks},
	{name: "ListDeadlocks", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/deadlocks", serve: listDeadlocks},

	// services.go
	{name: "PutService", rule: needs(access.Register), verb: http.MethodPut, pattern: "/v1/services/{name}", serve: putService},
	{name: "GetService", rule: needs(access.Register | access.Read), verb: http.MethodGet, pattern: "/v1/services/{name}", serve: getService},
	{name: "ListServices", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/services", query: []string{"page_token"}, serve: listServices},
	{name: "DeleteService", rule: needs(access.Register), verb: http.MethodDelete, pattern: "/v1/services/{name}", serve: deleteService},
	{name: "WakeService", rule: needs(access.Register | access.Operate), verb: http.MethodPost, pattern: "/v1/services/{name}:wake", serve: wakeService},

	// cluster.go
	{name: "GetCluster", rule: rule{allowAnonymous: true}, verb: http.MethodGet, pattern: "/v1/cluster", serve: getCluster},
	{name: "DrainNode", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/cluster/nodes/{name}:drain", serve: drainNode},
	{name: "UndrainNode", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/cluster/nodes/{name}:undrain", serve: undrainNode},
	{name: "RemoveNode", rule: needs(access.Admin), verb: http.MethodDelete, pattern: "/v1/cluster/nodes/{name}", serve: removeNode},
	{name: "SetReplicas", rule: needs(access.Admin), verb: http.MethodPut, pattern: "/v1/cluster/replicas", serve: setReplicas},
	{name: "TransferShard", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/cluster/shards/{shard}:transfer", serve: transferShard},
	{name: "ReleaseCluster", rule: needs(access.Operate), verb: http.MethodPost, pattern: "/v1/cluster:release", serve: releaseCluster},

	// findings.go
	{name: "ListFindings", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/findings", serve: listFindings},

	// audit.go
	{name: "ListAuditEntries", rule: needs(access.Read), verb: http.MethodGet, pattern: "/v1/audit", query: []string{"page_size", "page_token"}, serve: listAuditEntries},

	// backup.go
	{name: "Backup", rule: needs(access.Admin), verb: http.MethodGet, pattern: "/v1/backup", page: backupPage},

	// health.go
	{name: "Live", rule: rule{open: true}, verb: http.MethodGet, pattern: "/healthz", page: livePage},
	{name: "Ready", rule: rule{open: true}, verb: http.MethodGet, pattern: "/readyz", page: readyPage},
	{name: "Metrics", rule: needs(access.Read), verb: http.MethodGet, pattern: "/metrics", page: metricsPage},
}

// libraryCalls holds the rules for the standard gRPC services that are not in the proto file.
var libraryCalls = map[string]rule{
	"/grpc.health.v1.Health/Check": {open: true},
	"/grpc.health.v1.Health/List":  {open: true},
	"/grpc.health.v1.Health/Watch": {open: true},

	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      needs(access.Read),
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": needs(access.Read),
}

// grpcServices lists the services of the proto file.
var grpcServices = []grpc.ServiceDesc{assentv1.TransactionService_ServiceDesc, assentv1.RegistryService_ServiceDesc, assentv1.ClusterService_ServiceDesc}

// calls returns the methods keyed by full gRPC name, such as /assent.v1.RegistryService/PutService.
func calls() map[string]*method {
	byName := map[string]*method{}
	for i := range methods {
		byName[methods[i].name] = &methods[i]
	}
	found := map[string]*method{}
	for _, service := range grpcServices {
		for _, m := range service.Methods {
			found["/"+service.ServiceName+"/"+m.MethodName] = byName[m.MethodName]
		}
	}
	return found
}
