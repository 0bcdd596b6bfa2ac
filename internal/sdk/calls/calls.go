// Package calls carries the tokens by which a transaction's caller learns that a called service has written; see
// docs/internals/savepoints.md. The client and the participant SDK do not import each other, so they pass the tokens through contexts:
//
//	Client.Run -> participant.Transport -> (HTTP request) -> participant.Middleware -> Client.Enlist
package calls

import (
	"context"
	"net/http"
	"slices"
	"strings"
)

// Header lists the tokens of a request, separated by commas.
const Header = "Assent-Call"

// Parse returns the tokens in the headers of a request, or in its gRPC metadata.
func Parse(header http.Header) []string {
	values := slices.Concat(header[Header], header[strings.ToLower(Header)])
	return strings.FieldsFunc(strings.Join(values, ","), func(r rune) bool { return r == ',' || r == ' ' || r == '\t' })
}

// Add adds tokens to the headers of a request.
func Add(header http.Header, tokens []string) {
	if len(tokens) > 0 {
		header.Set(Header, strings.Join(tokens, ","))
	}
}

type receivedKey struct{ transaction string }

// WithReceived returns the context of a request that has arrived with these tokens.
func WithReceived(ctx context.Context, transaction string, tokens []string) context.Context {
	return context.WithValue(ctx, receivedKey{transaction}, tokens)
}

// Received returns the tokens of the request that ctx serves.
func Received(ctx context.Context, transaction string) []string {
	tokens, _ := ctx.Value(receivedKey{transaction}).([]string)
	return tokens
}

type callerKey struct{ transaction string }

// WithCaller returns a context in which Begin calls begin.
func WithCaller(ctx context.Context, transaction string, begin func(context.Context) []string) context.Context {
	return context.WithValue(ctx, callerKey{transaction}, begin)
}

// Begin returns the tokens for a new request. Outside the function of a transaction, those are the received tokens.
func Begin(ctx context.Context, transaction string) []string {
	if begin, ok := ctx.Value(callerKey{transaction}).(func(context.Context) []string); ok {
		return begin(ctx)
	}
	return Received(ctx, transaction)
}
