package server

import (
	"net/http"
	"slices"

	"google.golang.org/grpc"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
)

// Coordinator is the interface that the API requires of a node. *cluster.Cluster implements it.
//
// Canceling a context stops the wait, not the transaction. Submit then returns the current state if the
// transaction is known to be durable, and otherwise reason.OutcomeUnknown with the transaction's id.
type Coordinator interface { //nolint:interfacebloat // one interface for each subject
	transactionCoordinator
	keyCoordinator
	historyCoordinator
	stepCoordinator
	settleCoordinator
	jointListingCoordinator
	lockCoordinator
	serviceCoordinator
	instanceCoordinator
	lostCommitsCoordinator
	recoveryCoordinator
	clusterCoordinator
	auditCoordinator
	backupCoordinator
	healthCoordinator
}

// method describes a request that clients can make. It is either an RPC of the proto file together with its
// annotated route, or a page that is served only over HTTP.
type method struct {
	name    string // name of the RPC or page
	rule    rule
	verb    string
	pattern string
	query   []string // accepted query parameters
	work    workClass
	batch   bool // the rate limit applies to each line of the body, not to the request
	serve   handler

	// page replaces serve if the response is not JSON, or must be available even under overload. It
	// receives every request that its rule allows, and bypasses admission control unless it calls receive.
	page func(s *Server, m *method) http.Handler
}

// reads reports whether the request is read-only.
func (m *method) reads() bool { return m.verb == http.MethodGet }

// methods lists all requests. It drives the REST routes, the gRPC services and the tests.
var methods = slices.Concat(
	transactionMethods, batchMethods, keyMethods, historyMethods, stepMethods, settleMethods, lockMethods, serviceMethods,
	instanceMethods, lostCommitsMethods, recoveryMethods, clusterMethods, findingMethods, auditMethods, backupMethods, healthMethods,
	jointListingMethods,
)

// libraryCalls holds the rules for the standard gRPC services that are not in the proto file.
var libraryCalls = map[string]rule{
	"/grpc.health.v1.Health/Check": {open: true},
	"/grpc.health.v1.Health/List":  {open: true},
	"/grpc.health.v1.Health/Watch": {open: true},

	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      needs(access.Read),
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": needs(access.Read),
}

// grpcServices lists the services of the proto file.
var grpcServices = []grpc.ServiceDesc{
	assentv1.TransactionService_ServiceDesc, assentv1.RegistryService_ServiceDesc, assentv1.ClusterService_ServiceDesc,
}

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
