package rmhttp

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/assent-tx/assent/internal/node/rm"
)

// maxPlainBytes is the maximum length of a plain-text body that can mean "done".
const maxPlainBytes = 64

// done lists the first words of a plain-text body that mean "done" in any phase. doneAs lists additional
// words for commit and for rollback.
var (
	done   = []string{"ok", "okay", "done", "success", "successful", "succeeded", "true"}
	doneAs = map[rm.Phase][]string{rm.Commit: {"committed"}, rm.Rollback: {"rolled", "rolledback", "rolled_back"}}
)

// decodeFinish interprets a response to commit or rollback. Intermediaries also respond with 200, for
// example with a maintenance or login page, a JSON error, or "accepted". Mistaking that for the
// participant's acknowledgment would silently lose half a transaction. plain permits a short text as an
// acknowledgment, and is set if the service has no status endpoint.
func decodeFinish(phase rm.Phase, status int, body []byte, plain bool) rm.Result {
	switch status {
	case http.StatusNoContent:
		return rm.Result{Kind: rm.Done}
	case http.StatusOK, http.StatusCreated: // some frameworks respond to every POST with 201
		return decodeDone(phase, status, body, plain)
	case http.StatusNotFound, http.StatusConflict:
		outcome, err := parseOutcome(body)
		if err != nil {
			return indefinite(fmt.Sprintf("status %d without an outcome (%v)", status, err), body)
		}
		return rm.Finished(phase, outcome)
	}
	return unexpectedStatus(status, body)
}

func decodeDone(phase rm.Phase, status int, body []byte, plain bool) rm.Result {
	body = bytes.TrimSpace(withoutMark(body))
	switch string(body) {
	case "", "null", "[]", `""`: // how frameworks encode an empty response
		return rm.Result{Kind: rm.Done}
	}
	if body[0] != '{' || !json.Valid(body) {
		if plain && saysDone(phase, body) {
			return rm.Result{Kind: rm.Done}
		}
		return indefinite(fmt.Sprintf("status %d with a body that is not a participant's response", status), body)
	}
	var outcome *string
	err := eachMember(body, func(name, value []byte) error {
		if string(name) == "outcome" && value[0] == '"' {
			return once(&outcome, "outcome", value)
		}
		if reportsError(strings.ToLower(string(name)), value) {
			return errors.New("it reports an error")
		}
		return nil
	})
	if err != nil {
		return indefinite(fmt.Sprintf("status %d, but %v", status, err), body)
	}
	if outcome != nil {
		if o, known := rm.ParseOutcome(*outcome); known {
			return rm.Finished(phase, o)
		}
	}
	return rm.Result{Kind: rm.Done}
}

// saysDone reports whether a text is a short "OK".
func saysDone(phase rm.Phase, text []byte) bool {
	if len(text) > maxPlainBytes || text[0] == '<' {
		return false
	}
	words := strings.FieldsFunc(string(text), func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	if len(words) == 0 {
		return false
	}
	first := strings.ToLower(words[0])
	return slices.Contains(done, first) || slices.Contains(doneAs[phase], first)
}

// reportsError reports whether a member of a JSON object indicates failure, as gateways and frameworks do
// even with status 200. name must be in lower case.
func reportsError(name string, value []byte) bool {
	switch text := strings.ToLower(strings.Trim(string(value), `"`)); name {
	case "error", "errors", "errormessage":
		return !slices.Contains([]string{"", "null", "false", "0", "[]", "{}"}, text)
	case "success", "ok":
		return text == "false"
	case "code", "status", "statuscode", "status_code":
		code, err := strconv.Atoi(text)
		return err == nil && code >= 400 && code <= 599 || text == "error" || text == "fail" || text == "failed"
	}
	return false
}
