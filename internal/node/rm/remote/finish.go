package remote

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
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// maxPlainBytes is the maximum length of a plain-text body that can mean "done".
const maxPlainBytes = 64

// done lists the first words of a plain-text body that mean "done" in any phase. doneAs lists additional
// words for commit and for rollback.
var (
	done   = []string{"ok", "okay", "done", "success", "successful", "succeeded", "true"}
	doneAs = map[rm.Phase][]string{rm.Commit: {"committed"}, rm.Rollback: {"rolled", "rolledback", "rolled_back"}}
)

// finish interprets a response to commit or rollback. Intermediaries also respond with 200, for
// example with a maintenance or login page, a JSON error, or "accepted". Mistaking that for the
// participant's acknowledgment would silently lose half a transaction.
func (a *Reading) finish(status int, body []byte) rm.Result {
	switch status {
	case http.StatusNoContent:
		return a.withoutOutcome(status, nil)
	case http.StatusOK, http.StatusCreated: // some frameworks respond to every POST with 201
		return a.acknowledgment(status, body)
	case http.StatusNotFound, http.StatusConflict:
		outcome, err := parseOutcome(body)
		if err != nil {
			return indefinite(fmt.Sprintf("status %d without an outcome (%v)", status, err), body)
		}
		return rm.Finished(a.Phase, outcome)
	}
	return unexpectedStatus(status, body)
}

// acknowledgment interprets the body of a 200 or 201.
func (a *Reading) acknowledgment(status int, body []byte) rm.Result {
	body = bytes.TrimSpace(withoutMark(body))
	switch string(body) {
	case "", "null", "[]", `""`: // how frameworks encode an empty response
		return a.withoutOutcome(status, body)
	}
	if body[0] != '{' || !json.Valid(body) {
		if a.NoStatus && saysDone(a.Phase, body) {
			return a.withoutOutcome(status, body)
		}
		return indefinite(fmt.Sprintf("status %d with a body that is not a participant's response", status), body)
	}
	outcome, stated, err := statedOutcome(body)
	switch {
	case err != nil:
		return indefinite(fmt.Sprintf("status %d, but %v", status, err), body)
	case stated:
		return rm.Finished(a.Phase, outcome)
	}
	return a.withoutOutcome(status, body)
}

// withoutOutcome interprets a successful response that states neither an outcome nor a recognizable error.
func (a *Reading) withoutOutcome(status int, body []byte) rm.Result {
	if !a.RequireOutcome {
		return rm.Result{Kind: rm.Done}
	}
	want := rm.OutcomeCommitted
	if a.Phase == rm.Rollback {
		want = rm.OutcomeRolledBack
	}
	return rm.Failed(failure.OutcomeRequired,
		fmt.Sprintf(`status %d without {"outcome":%q}, %s%s`, status, want, wire.OutcomeRequired, excerpt(body)))
}

// foldedOutcomes has the known values of "outcome", as fold returns them.
var foldedOutcomes = map[string]rm.Outcome{
	"unknown": rm.OutcomeUnknown, "prepared": rm.OutcomePrepared, "committed": rm.OutcomeCommitted,
	"rolledback": rm.OutcomeRolledBack, "aborted": rm.OutcomeRolledBack,
}

var wordSeparators = strings.NewReplacer("_", "", "-", "", " ", "")

// fold gives ROLLED_BACK, RolledBack and rolled-back one spelling, since each language serializes an enum in its own way.
func fold(text string) string { return wordSeparators.Replace(strings.ToLower(text)) }

// statedOutcome returns the known outcome that a JSON object states, if any. It fails if the object reports a failure, or
// contradicts itself. It ignores any other outcome, such as "ok", which releases have always accepted.
func statedOutcome(object []byte) (outcome rm.Outcome, stated bool, err error) {
	var exact *string
	err = eachMember(object, func(name, value []byte) error {
		if reportsError(strings.ToLower(string(name)), value) {
			return errors.New("it reports an error")
		}
		if value[0] != '"' || fold(string(name)) != "outcome" {
			return nil
		}
		text := fold(unquote(value))
		switch o, known := foldedOutcomes[text]; {
		case text == "failed":
			return errors.New("it reports a failure")
		case known && stated && o != outcome:
			return errors.New("it states two outcomes")
		case known:
			outcome, stated = o, true
		}
		if string(name) == "outcome" { // a duplicate name is ambiguous even if one of its values is not known
			return once(&exact, "outcome", value)
		}
		return nil
	})
	return outcome, stated, err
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
// even with status 200. name must be in lower case. Do not add shapes: the list can never be complete, and a
// shape that means failure in one framework means success in another. Services use require_outcome instead.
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
