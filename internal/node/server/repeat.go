package server

import (
	"net/http"
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// attemptHeader is how Envoy, and so Istio, numbers its attempts to deliver one request, from 1. In gRPC it is metadata.
const attemptHeader = "X-Envoy-Attempt-Count"

// allowForRepeat turns a rejection into an unknown outcome if a proxy has repeated a request that writes. The client knows
// of only one attempt, and would conclude that nothing was stored, although the proxy's first attempt may have committed.
// attempts has the values of attemptHeader.
func (p *problem) allowForRepeat(verb string, attempts []string) {
	repeated := slices.ContainsFunc(attempts, func(text string) bool {
		n, err := strconv.Atoi(text)
		return err == nil && n > 1
	})
	writes := verb == http.MethodPost || verb == http.MethodPut || verb == http.MethodDelete
	code := p.err.Code
	if !repeated || !writes || reason.Final(code) || code == reason.OutcomeUnknown || code == reason.Internal {
		return
	}
	// There is no retry delay, because HTTP libraries would then resend a request that may have neither an id nor a key.
	p.err = reason.New(reason.OutcomeUnknown,
		"resend a submission or a begin only with its id or idempotency key; otherwise it can run twice",
		"a proxy has repeated the request, and an earlier attempt may have taken effect; this attempt got %s: %s", code, p.err.Message)
	p.err.Details = map[string]string{"rejection": string(code)}
	p.code = wireCodes[reason.OutcomeUnknown]
}
