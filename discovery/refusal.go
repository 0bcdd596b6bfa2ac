package discovery

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// RefusedError is an unsuccessful response.
type RefusedError struct {
	Status int // HTTP status code
	// Reason is the coordinator's stable code. It is empty if the response is truncated or comes from
	// something else, such as a proxy. The outcome of the request is then unknown.
	Reason  string
	Message string            // human-readable; never empty
	Hint    string            // how to fix it; may be empty
	Details map[string]string // field, limit and the like; may be nil
	// RetryAfter is the requested delay before a retry, or 0 if there is none.
	RetryAfter time.Duration
	// Leader is the base URL of the node to try instead, if the responding node knows it.
	Leader string
	// Transaction is the transaction's state, in the format of GET /v1/transactions/{id}. It is nil
	// unless that state caused the rejection.
	Transaction json.RawMessage
}

// errorDomain is the ErrorInfo domain of the coordinator's reasons.
const errorDomain = "assent"

const (
	maxForeignBytes      = 1024         // how much of a non-coordinator's response is reported
	maxRetryAfterSeconds = 24 * 60 * 60 // longer values are capped
)

// Refusal parses an unsuccessful response, whether or not it comes from a coordinator.
func (a *Answer) Refusal() *RefusedError {
	r := &RefusedError{Status: a.Status}
	if seconds, err := strconv.Atoi(a.Header.Get("Retry-After")); err == nil && seconds > 0 {
		r.RetryAfter = time.Duration(min(seconds, maxRetryAfterSeconds)) * time.Second
	}
	var status struct { // google.rpc.Status
		Message string            `json:"message"`
		Details []json.RawMessage `json:"details"`
	}
	if json.Unmarshal(a.Body, &status) != nil {
		r.Message = cmp.Or(plainText(a.Body), r.statusText())
		return r
	}
	r.Message = cmp.Or(status.Message, r.statusText())
	for _, d := range status.Details {
		r.readDetail(d)
	}
	return r
}

// readDetail parses one error detail. It ignores kinds that the coordinator does not send.
func (r *RefusedError) readDetail(raw json.RawMessage) {
	var d struct {
		Reason   string            `json:"reason"` // google.rpc.ErrorInfo
		Domain   string            `json:"domain"`
		Metadata map[string]string `json:"metadata"`
		Delay    string            `json:"retryDelay"` // google.rpc.RetryInfo
		ID       string            `json:"id"`         // assent.v1.Transaction
	}
	if json.Unmarshal(raw, &d) != nil {
		return
	}
	// Fake coordinators in the tests of services omit the domain.
	if d.Reason != "" && (d.Domain == errorDomain || d.Domain == "") && r.Reason == "" {
		r.Reason, r.Hint, r.Leader = d.Reason, d.Metadata["hint"], d.Metadata["leader_http"]
		delete(d.Metadata, "hint")
		if len(d.Metadata) > 0 {
			r.Details = d.Metadata
		}
	}
	if delay, err := time.ParseDuration(d.Delay); err == nil && delay > 0 {
		r.RetryAfter = delay // more precise than the header, which has whole seconds
	}
	if d.ID != "" {
		r.Transaction = raw
	}
}

func (r *RefusedError) statusText() string {
	return cmp.Or(http.StatusText(r.Status), "status "+strconv.Itoa(r.Status))
}

// plainText returns the start of a plain-text body, or "" for HTML or truncated JSON.
func plainText(body []byte) string {
	text := strings.TrimSpace(strings.ToValidUTF8(string(body[:min(len(body), maxForeignBytes)]), ""))
	if strings.HasPrefix(text, "<") || strings.HasPrefix(text, "{") {
		return ""
	}
	return text
}

// Error implements error.
func (r *RefusedError) Error() string {
	text := strings.TrimSpace(strconv.Itoa(r.Status) + " " + http.StatusText(r.Status))
	if r.Message != r.statusText() {
		text += ": " + r.Message
	}
	if r.Hint != "" {
		text += fmt.Sprintf(" (%s)", r.Hint)
	}
	return text
}

// Temporary reports whether the same request may be accepted later. Retrying is safe, because the whole
// API is idempotent.
func (r *RefusedError) Temporary() bool {
	switch {
	case r.Reason == ReasonStepPending, r.Reason == ReasonIdempotencyKeyInUse, r.Status == http.StatusTooManyRequests:
		return true
	case r.Reason == "" && (r.Status == http.StatusRequestTimeout || r.Status == http.StatusTooEarly): // a proxy requests a retry
		return true
	}
	return r.Status >= http.StatusInternalServerError && r.Reason != ReasonInternal
}

// Untaken reports whether the coordinator states that it did not accept this request. That proves nothing
// about an earlier attempt that got no response.
func (r *RefusedError) Untaken() bool {
	return r.Reason != "" && (r.Status < http.StatusInternalServerError || neverAccepted(r.Reason))
}

// Final reports whether the rejection also applies to every earlier attempt of the same request, because it
// follows from the transaction's id or record. Any other rejection of a retry proves nothing about an
// attempt that got no response.
func (r *RefusedError) Final() bool { return final(r.Reason) }
