package agent

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// operationsStatus is the part of the coordinator's description of a service that concerns a change to the
// declared operations.
type operationsStatus struct {
	State     wire.ServiceState `json:"state"`
	Pending   bool              `json:"operations_pending"`
	Unchanged []string          `json:"unchanged_operations"`
}

func (a *Agent) operationsStatus(ctx context.Context) (status operationsStatus, err error) {
	err = a.coord.request(ctx, transaction{}, http.MethodGet, "/v1/services/"+url.PathEscape(a.settings.Service), &status)
	return status, err
}

// OperationsPending reports whether the coordinator still derives locks from the service's earlier declarations.
// It makes a request each time, so the result is newer than any call that the agent has received.
func (a *Agent) OperationsPending(ctx context.Context) (bool, error) {
	status, err := a.operationsStatus(ctx)
	return status.Pending, err
}

// UnchangedOperations returns the operations that a pending change does not affect: every transaction that
// uses such an operation holds the locks that this agent has declared for the operation. An earlier version
// of the coordinator reports none.
func (a *Agent) UnchangedOperations(ctx context.Context) ([]string, error) {
	if !a.getsCalls() { // the coordinator would compare only the declarations of other processes
		return nil, nil
	}
	status, err := a.operationsStatus(ctx)
	// During a drain, SyncRegistration waits for the removal, and the removal waits for the open transactions. So their
	// operations must not wait for SyncRegistration.
	if err == nil && status.State == wire.ServiceDraining && !status.Pending {
		return slices.Sorted(maps.Keys(a.registration().Operations)), nil
	}
	return status.Unchanged, err
}
