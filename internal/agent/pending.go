package agent

import (
	"context"
	"net/http"
	"net/url"
)

// OperationsPending reports whether the coordinator still derives locks from the service's earlier declarations.
// It makes a request each time, so the result is newer than any call that the agent has received.
func (a *Agent) OperationsPending(ctx context.Context) (bool, error) {
	var service struct {
		Pending bool `json:"operations_pending"`
	}
	err := a.coord.request(ctx, transaction{}, http.MethodGet, "/v1/services/"+url.PathEscape(a.settings.Service), &service)
	return service.Pending, err
}
