package rmhttp

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/assent-tx/assent/internal/rm"
)

// An action is asked for as any HTTP API is: the body is what the user wrote, and what is the
// coordinator's stands in headers. The status alone says whether it was done, so that every POST
// endpoint that keeps Idempotency-Key can be one; the body is what it has returned.

// describeAction adds what a call of an action says besides its body. Who keeps records of it, as the
// SDK does, knows by this whose call it is, whether it is outdated, and what may be forgotten.
func (r *outgoing) describeAction(c *rm.Call, transaction string) {
	r.add("Assent-Transaction", transaction)
	r.add("Assent-Branch", strconv.FormatUint(uint64(c.Branch), 10))
	r.add("Assent-Service", c.Service)
	r.add("Assent-Action", c.Action)
	r.add("Assent-Cluster", c.Cluster)
	r.add("Assent-Identity", c.Identity)
	r.add("Assent-Token", c.Token)
	r.add("Assent-Term", strconv.FormatUint(c.Term, 10))
	r.add("Assent-Attempt", strconv.FormatUint(uint64(c.Attempt), 10))
	r.add("Assent-Shard", strconv.FormatUint(uint64(c.Shard), 10))
	r.add("Assent-Shards", strconv.FormatUint(uint64(c.Shards), 10))
	if c.AfterCommit {
		r.add("Assent-When", "after_commit")
	}
	if !c.Forgotten.IsZero() {
		r.add("Assent-Forgotten-Below", c.Forgotten.String())
	}
}

// actionBody is the body of a do or an undo.
func actionBody(c *rm.Call) []byte {
	payload := []byte("null")
	if len(c.Operations) > 0 {
		payload = c.Operations[0]
	}
	if c.Phase == rm.Do {
		return payload
	}
	result := c.Result
	if len(result) == 0 {
		result = []byte("null")
	}
	return slices.Concat([]byte(`{"payload":`), payload, []byte(`,"result":`), result, []byte("}"))
}

// decodeDo is what an answer to do means. refused are the statuses that say no at this action,
// besides those that always do.
func decodeDo(status int, body []byte, refused []int) rm.Result {
	switch {
	case slices.Contains(refused, status), status == http.StatusUnprocessableEntity, status == http.StatusConflict && saysRefused(body):
		return refusal(status, body)
	case status == http.StatusAccepted:
		return indefinite("status 202: accepted, which does not say that it is done", body)
	case status >= 200 && status <= 299:
		return rm.Result{Kind: rm.Executed, Results: [][]byte{returned(body)}}
	}
	return unexpectedStatus(status, body)
}

// decodeUndo is what an answer to undo means.
func decodeUndo(status int, body []byte) rm.Result {
	if status >= 200 && status <= 299 {
		return rm.Result{Kind: rm.Done}
	}
	return unexpectedStatus(status, body)
}

// returned is the JSON value that an action has returned with its body: that itself, or its text,
// such as "OK", without the space around it. The undo gets it, and what names a booking need not be
// JSON. Nil: it has returned nothing. What is over the limit is returned as it is, for the shard to
// refuse where the result counts.
func returned(body []byte) []byte {
	if len(body) > rm.MaxAnswerBytes {
		return bytes.Clone(body)
	}
	body = bytes.TrimSpace(withoutMark(body))
	if len(body) == 0 || string(body) == "null" {
		return nil
	}
	var compact bytes.Buffer
	if json.Compact(&compact, body) == nil {
		return compact.Bytes()
	}
	return appendString(make([]byte, 0, len(body)+2), string(body))
}

// saysRefused reports whether the body is a JSON object with "refused": true.
func saysRefused(body []byte) bool {
	var refused *bool
	return members(body, func(name, value []byte) error {
		if string(name) == "refused" {
			return onceBool(&refused, "refused", value)
		}
		return nil
	}) && refused != nil && *refused
}

// refusal is a no, with what the body says of it: in the words of this contract, of RFC 9457 or of the
// usual {"error": {"code": …, "message": …}}.
func refusal(status int, body []byte) rm.Result {
	texts := map[string]string{}
	take := func(prefix string) func(name, value []byte) error {
		return func(name, value []byte) error {
			if value[0] == '"' {
				texts[prefix+string(name)] = unquote(value)
			}
			return nil
		}
	}
	members(body, func(name, value []byte) error {
		if string(name) == "error" && value[0] == '{' {
			return eachMember(value, take("error."))
		}
		return take("")(name, value)
	})
	first := func(names ...string) string {
		for _, name := range names {
			if text := rm.Printable(texts[name], rm.MaxReasonBytes); text != "" {
				return text
			}
		}
		return ""
	}
	r := rm.Result{Kind: rm.Refused, Reason: first("reason", "code", "error.code"), Message: first("message", "error.message", "error", "detail", "title")}
	if r.Reason == "" {
		r.Reason, r.Message = r.Message, ""
	}
	if r.Reason == "" {
		r.Reason = fmt.Sprintf("status %d", status)
		r.Message = rm.Printable(string(bytes.TrimSpace(body[:min(len(body), maxExcerptBytes)])), maxExcerptBytes)
	}
	return r
}

// members calls f with the members of a body that is a JSON object, and reports whether it is one that
// f took.
func members(body []byte, f func(name, value []byte) error) bool {
	body = withoutMark(body)
	return json.Valid(body) && eachMember(body, f) == nil
}
