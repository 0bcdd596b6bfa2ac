package console

import (
	"context"
	"net/http"

	"github.com/assent-tx/assent/internal/node/findings"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Coordinator is the part of the API that pages use. Each context comes from Gate.Enter and identifies the
// caller.
type Coordinator interface {
	Reader
	Operator
}

// Reader provides the data that pages show.
type Reader interface {
	// Snapshot returns the cluster's state. It is taken at most once a second and shared by all viewers.
	Snapshot(ctx context.Context) (*findings.Snapshot, error)
	Transaction(ctx context.Context, id string) (wire.Transaction, error)
	Transactions(ctx context.Context, q wire.ListQuery) (wire.TransactionPage, error)
	Search(ctx context.Context, q wire.SearchQuery) (wire.SearchPage, error)
	Service(ctx context.Context, name string) (wire.Service, error)
	Services(ctx context.Context) ([]wire.Service, error)
	Locks(ctx context.Context, q wire.LockQuery) (wire.LockPage, error)
	Deadlocks(ctx context.Context) ([]wire.Deadlock, error)
	Cluster(ctx context.Context) (wire.Cluster, error)
	Audit(ctx context.Context, q wire.AuditQuery) (wire.AuditPage, error)
}

// Operator performs the actions of forms.
type Operator interface { //nolint:interfacebloat // one method for each form
	// Changed invalidates the cached snapshot, so that the next one reflects an action.
	Changed()
	Wake(ctx context.Context, service string) (wire.WakeResult, error)
	DeleteService(ctx context.Context, name string) (wire.Service, error)
	RemoveInstance(ctx context.Context, at wire.InstanceRef) (wire.Service, error)
	PutService(ctx context.Context, s wire.ServiceSpec) (wire.Service, error)
	Settle(ctx context.Context, id, branch string, s wire.Settlement) (wire.Transaction, error)
	RetryBranch(ctx context.Context, id, branch string) (wire.RetryResult, error)
	RepublishMessage(ctx context.Context, id, branch string) (wire.RetryResult, error)
	RepairReservation(ctx context.Context, q wire.Repair) (wire.Repaired, error)
	Rollback(ctx context.Context, id string) (wire.Transaction, error)
	Resolve(ctx context.Context, id string, r wire.Resolution) (wire.Transaction, error)
	ReleaseCluster(ctx context.Context) (wire.Cluster, error)
	DrainMember(ctx context.Context, name string, draining bool) (wire.Cluster, error)
	RemoveMember(ctx context.Context, name string) (wire.Cluster, error)
	SetReplicas(ctx context.Context, replicas int) (wire.Cluster, error)
	AcceptHistoryLoss(ctx context.Context) ([]wire.NodeHistory, error)
	TransferShard(ctx context.Context, shard uint32, to string) (wire.Cluster, error)
}

// Gate admits requests under the same rules as the API.
type Gate interface {
	// Enter admits r as a request for the given API method. If it succeeds, the caller must call leave.
	Enter(r *http.Request, method string) (ctx context.Context, viewer Viewer, leave func(), err error)
	// WithReason attaches the operator's reason to the calls that are made with the returned context.
	WithReason(ctx context.Context, why string) (context.Context, error)
	// Role names the role that an API method requires, such as "register or operate".
	Role(method string) string
	// Explain converts err to the error and HTTP status that the API would return.
	Explain(err error) (*reason.Error, int)
}

// Viewer is the user who requested a page.
type Viewer struct {
	Name string // empty if the viewer has not logged in
	// Allowed reports whether the viewer's roles permit the API method for all the given services.
	Allowed func(method string, services ...string) bool
}
