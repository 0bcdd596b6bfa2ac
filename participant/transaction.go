package participant

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/assent-tx/assent/internal/sdk/calls"
	"github.com/assent-tx/assent/internal/sdk/unanswered"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/serve"
)

// TransactionHeader carries a transaction's id in direct calls between services. It grants no access:
// the receiver must still authorize the caller itself.
const TransactionHeader = "Assent-Transaction"

type transactionKey struct{}

// ContextWithTransaction returns a context that carries a transaction id, which Transport adds to outgoing
// requests. It returns an error if id is not a UUIDv7 in canonical form.
func ContextWithTransaction(ctx context.Context, id string) (context.Context, error) {
	if !protocol.ValidID(id) {
		return nil, fmt.Errorf("participant: %q is not a UUIDv7 in canonical form", protocol.Clip(id, 64))
	}
	return context.WithValue(ctx, transactionKey{}, id), nil
}

// TransactionFromContext returns the transaction id that ctx carries, and false if there is none.
func TransactionFromContext(ctx context.Context) (id string, ok bool) {
	id, ok = ctx.Value(transactionKey{}).(string)
	return id, ok
}

// Transport adds the transaction id in a request's context to its headers, unless the request already has
// one. Use it only to call your own services, because it reveals the id to every server. If a response
// reports that the service does not know whether it joined the transaction, the Client.Run that created
// the context does not commit.
type Transport struct {
	Base http.RoundTripper // nil means http.DefaultTransport
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	base := t.Base
	if base == nil {
		base = http.DefaultTransport
	}
	if id, ok := TransactionFromContext(r.Context()); ok && r.Header.Get(TransactionHeader) == "" {
		r = r.Clone(r.Context())
		r.Header.Set(TransactionHeader, id)
		calls.Add(r.Header, calls.Begin(r.Context(), id))
	}
	resp, err := base.RoundTrip(r)
	if id := r.Header.Get(TransactionHeader); err == nil && id != "" && resp.Header.Get(serve.UnansweredHeader) == id {
		unanswered.Report(r.Context(), id)
	}
	return resp, err
}

// Middleware is the server-side counterpart of Transport. It puts a request's transaction id into the
// request's context.
type Middleware struct {
	// Enlist, if set, is called before the handler for each request that has a transaction. Use it to
	// add the service to the transaction through the coordinator's API. If it returns an error, the
	// request is not served, and the error is not revealed to the caller. The response is 503 with
	// Retry-After, or 409 if an error in the chain has a method Permanent() bool that returns true, as
	// the Go client's rejections and aborts do.
	Enlist func(ctx context.Context, transaction string) error
}

// Handler serves next with the request's transaction in its context. It responds with 400 if the header
// is not a valid id or is repeated. A request without the header is passed through unchanged.
func (m Middleware) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		named := r.Header.Values(TransactionHeader)
		if len(named) == 0 {
			next.ServeHTTP(w, r)
			return
		}
		if len(named) > 1 {
			serve.Fail(w, http.StatusBadRequest, TransactionHeader+" is given more than once")
			return
		}
		ctx, err := ContextWithTransaction(r.Context(), named[0])
		if err != nil {
			serve.Fail(w, http.StatusBadRequest, TransactionHeader+" is not a valid transaction id")
			return
		}
		ctx = calls.WithReceived(ctx, named[0], calls.Parse(r.Header))
		response := &serve.JoinedResponse{ResponseWriter: w, Transaction: named[0]}
		defer response.Mark() // in case the service writes nothing
		w, ctx = response, unanswered.Listen(ctx, named[0], func() { response.Unanswered.Store(true) })
		if m.Enlist != nil {
			if err := m.Enlist(ctx, named[0]); err != nil {
				var e interface{ Permanent() bool }
				if errors.As(err, &e) && e.Permanent() {
					serve.Fail(w, http.StatusConflict, "the transaction accepts no more participants, or does not accept this service")
					return
				}
				w.Header().Set("Retry-After", "1")
				serve.Fail(w, http.StatusServiceUnavailable, "the service could not join the transaction")
				return
			}
		}
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}
