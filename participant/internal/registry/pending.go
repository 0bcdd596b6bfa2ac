package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"slices"

	"github.com/assent-tx/assent/discovery"
)

// Pending is a message that has not been delivered, an action that may still be undone, or a branch that may be prepared.
type Pending struct {
	Branch    string // TRANSACTION/BRANCH
	Action    string // empty for a prepared branch
	IsMessage bool
	Payloads  []json.RawMessage // never empty
	Result    json.RawMessage   // nil if the coordinator has none
}

// pendingStates are in the order in which transactions pass through them, so that one that moves on is not missed.
var pendingStates = []string{"active", "preparing", "in_doubt", "outbox"}

// mayBePrepared lists the states of a branch that has begun, and still needs a commit or rollback.
var mayBePrepared = []string{"executing", "preparing", "prepared", "committing", "rolling_back", "stuck"}

// PendingWork yields each pending action of a service once, and its prepared branches if withPrepared is set. It stops after an error.
func PendingWork(ctx context.Context, nodes *discovery.Nodes, service string, withPrepared bool) iter.Seq2[Pending, error] {
	return func(yield func(Pending, error) bool) {
		ids, err := unfinishedTransactions(ctx, nodes, service)
		for i := 0; err == nil && i < len(ids); i++ {
			var work []Pending
			work, err = pendingIn(ctx, nodes, service, ids[i], withPrepared)
			for _, pending := range work {
				if !yield(pending, nil) {
					return
				}
			}
		}
		if err != nil {
			yield(Pending{}, err)
		}
	}
}

func unfinishedTransactions(ctx context.Context, nodes *discovery.Nodes, service string) (ids []string, err error) {
	listed := make(map[string]bool)
	for _, state := range pendingStates {
		query := url.Values{"service": {service}, "state": {state}, "page_size": {"1000"}}
		for more := true; more; {
			var page struct {
				Transactions []struct{ ID string }
				Next         string `json:"next_page_token"`
			}
			if err := get(ctx, nodes, "/v1/transactions?"+query.Encode(), &page); err != nil {
				return nil, err
			}
			for _, t := range page.Transactions {
				if !listed[t.ID] {
					listed[t.ID], ids = true, append(ids, t.ID)
				}
			}
			query.Set("page_token", page.Next)
			more = page.Next != ""
		}
	}
	return ids, nil
}

func pendingIn(ctx context.Context, nodes *discovery.Nodes, service, id string, withPrepared bool) (work []Pending, err error) {
	var t struct {
		State    string
		Branches []struct {
			ID, Service, Action, When string
			State                     string
			Payloads                  []json.RawMessage
			Result                    json.RawMessage
			Omitted                   bool `json:"results_omitted"`
		}
	}
	if err := get(ctx, nodes, "/v1/transactions/"+url.PathEscape(id), &t); err != nil {
		if isForgotten(err) {
			return nil, nil
		}
		return nil, err
	}
	committed := t.State == "committing" || t.State == "committed"
	for _, b := range t.Branches {
		isMessage := b.When == "after_commit"
		mayBeUndone := b.When == "before_commit" && !committed
		prepared := withPrepared && b.Action == "" && slices.Contains(mayBePrepared, b.State)
		switch {
		case b.Service != service, !prepared && !mayBeUndone && (!isMessage || b.State == "done"), hasEnded(b.State):
		case len(b.Payloads) > 0:
			work = append(work, Pending{id + "/" + b.ID, b.Action, isMessage, b.Payloads, b.Result})
		case b.Omitted:
			return nil, fmt.Errorf("the coordinator does not show the payload of %s/%s: use a token with the role read-data", id, b.ID)
		}
	}
	return work, nil
}

// hasEnded reports whether an action in this state gets no further calls, whatever the decision is.
func hasEnded(state string) bool {
	return state == "undone" || state == "refused" || state == "dropped" || state == "not_contacted"
}

// isForgotten reports whether a listed transaction has ended and is gone.
func isForgotten(err error) bool {
	refused, ok := errors.AsType[*discovery.RefusedError](err)
	return ok && (refused.Reason == discovery.ReasonNotFound || refused.Reason == discovery.ReasonIDExpired)
}

func get(ctx context.Context, nodes *discovery.Nodes, path string, body any) error {
	response, err := nodes.Do(ctx, &discovery.Request{Method: http.MethodGet, Path: path})
	if err != nil {
		return err
	}
	if response.Status != http.StatusOK {
		return response.Refusal()
	}
	return json.Unmarshal(response.Body, body)
}
