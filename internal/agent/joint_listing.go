package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// listJoint is a joint.ListFunc. The digest includes the cluster, so a node of another cluster does not know it.
func (c *coordinator) listJoint(ctx context.Context, digest string) ([]txnid.ID, error) {
	body, err := json.Marshal(map[string]string{"database": digest})
	if err != nil {
		return nil, err
	}
	var listing struct {
		Service, Error string
		Complete       bool
		Transactions   []string
	}
	err = c.send(ctx, transaction{}, http.MethodPost, "/v1/joint-branches:list", body, &listing)
	if rejection, ok := errors.AsType[*discovery.RefusedError](err); ok && rejection.Reason == string(reason.UnknownService) {
		return nil, joint.ErrUnregistered
	}
	if err != nil {
		return nil, fmt.Errorf("request the prepared branches of another database: %w", err)
	}
	if !listing.Complete {
		return nil, fmt.Errorf("the prepared branches of %s cannot be listed: %s", listing.Service, listing.Error)
	}
	ids := make([]txnid.ID, len(listing.Transactions))
	for i, text := range listing.Transactions {
		if ids[i], err = txnid.Parse(text); err != nil {
			return nil, fmt.Errorf("the listing of %s: %w", listing.Service, err)
		}
	}
	return ids, nil
}
