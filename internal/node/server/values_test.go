package server

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func nested(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

// Stored values are not trusted: earlier versions kept results that are not JSON.
func TestInvalidStoredValuesDoNotBreakResponses(t *testing.T) {
	for name, c := range map[string]struct {
		value          string
		alone, inAList bool // whether it is shown
	}{
		"plain":                {nested(maxListDepth), true, true},
		"wide":                 {"[" + strings.Repeat("[],", 2*maxDepth) + "1]", true, true},
		"brackets in strings":  {`["\\","\"` + strings.Repeat("[", 2*maxDepth) + `"]`, true, true},
		"deep for a list":      {nested(maxListDepth + 1), true, false},
		"deep":                 {nested(maxDepth + 1), false, false},
		"at the codec's limit": {nested(9999), false, false},
		"not JSON":             {"<html>", false, false},
		"cut off":              {`{"a":`, false, false},
		"two values":           {"1 2", false, false},
		"UTF-16":               {"\xff\xfe1\x00", false, false},
	} {
		t.Run(name, func(t *testing.T) {
			value := []byte(c.value)
			tx := wire.Transaction{ID: someID, State: "aborted", StepResults: [][]byte{value, {}}, Branches: []wire.Branch{
				{Results: [][]byte{value, nil, {}}}, {Result: value}, {Payloads: [][]byte{value}},
			}}
			f := &talkative{fake: &fake{ready: true}, step: tx}
			f.list = func(wire.ListQuery) wire.TransactionPage {
				return wire.TransactionPage{Transactions: []wire.Transaction{tx}}
			}
			f.submit = func(context.Context, wire.Submission) (wire.Transaction, error) { return tx, nil }
			f.rollback = func(context.Context, string) (wire.Transaction, error) {
				return tx, reason.New(reason.AlreadyCommitted, "", "too late")
			}
			s := newServer(t, f, Limits{})
			for _, r := range []struct {
				method, path, body string
				status, values     int
				shown              bool
			}{
				{http.MethodPost, "/v1/transactions", someBody, 200, 3, c.alone},
				{http.MethodGet, "/v1/transactions", "", 200, 3, c.inAList},
				{http.MethodPost, someTransaction + "/rollback", "", 409, 3, c.alone},
				{http.MethodPost, someTransaction + "/operations", `{"step":1,` + someOperations + `}`, 200, 4, c.alone},
			} {
				w := send(t, s, r.method, r.path, r.body)
				want := `"results_omitted":true`
				if r.shown {
					want = c.value
				}
				if err := rest.DecodeResponse(w.Body.Bytes(), new(any)); err != nil || w.Code != r.status || strings.Count(w.Body.String(), want) != r.values {
					t.Errorf("%s %s: %d %.400s (%v)", r.method, r.path, w.Code, w.Body, err)
				}
			}
		})
	}
}

const someOperations = `"operations":[{"service":"a","payload":1,"when":"now"}]`
