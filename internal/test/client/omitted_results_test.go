package client

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// omitting is a recorder whose responses to steps leave out the results.
type omitting struct{ recorder }

func (o *omitting) RoundTrip(req *http.Request) (*http.Response, error) {
	dir, step := path.Split(req.URL.Path)
	if step != "operations" {
		return o.recorder.RoundTrip(req)
	}
	w := httptest.NewRecorder()
	fmt.Fprintf(w, `{"transaction":{"id":%q,"state":"active"},"results_omitted":true}`, path.Base(dir))
	return w.Result(), nil
}

// A step whose results are omitted fails, and is not committed even if the function ignores that.
func TestOmittedResultsRollBack(t *testing.T) {
	coordinator := &omitting{}
	err := client(t, "http://127.0.0.1:1", coordinator).Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		_, _ = tx.Now(ctx, "bank", 1)
		return nil
	})
	if err == nil || !strings.Contains(err.Error(), "nested too deeply") {
		t.Errorf("Run returned %v", err)
	}
	coordinator.expect(t, ":begin {}", "rollback null")
}

func TestReadingOmittedResultsFails(t *testing.T) {
	decode := func(state, rest string) (tx *assent.Transaction) {
		testkit.NoError(t, json.Unmarshal([]byte(`{"id":"T","state":"`+state+`",`+rest+`}`), &tx))
		return tx
	}
	const branches = `"branches":[{"service":"seats","results":[1]},{"service":"cards","action":"charge","result":2},
		{"service":"seats"},{"service":"cards","action":"charge"},
		{"service":"seats","results_omitted":true},{"service":"cards","action":"charge","results_omitted":true},
		{"service":"seats","results":[1],"results_omitted":true}]`
	committed, ready, thin := decode("committed", branches), decode("preparing", branches), decode("committed", `"results_omitted":true`)
	outcome := func(value any, err error) string {
		if omitted, ok := errors.AsType[*assent.ResultsOmittedError](err); ok {
			return fmt.Sprintf("omitted at %q of %s, permanent: %t", omitted.Service, omitted.ID, omitted.Permanent())
		} else if err != nil {
			return err.Error()
		}
		return fmt.Sprintf("%s", value)
	}
	for _, c := range [][2]string{
		{outcome(committed.Results(0)), "[1]"},
		{outcome(committed.Result(1)), "2"},
		{outcome(committed.Results(2)), "[]"},
		{outcome(committed.Result(3)), "null"},
		{outcome(committed.Results(4)), `omitted at "seats" of T, permanent: true`},
		{outcome(committed.Result(5)), `omitted at "cards" of T, permanent: true`},
		{outcome(committed.Results(6)), "[1]"}, // only its payloads are omitted
		{outcome(ready.Results(4)), `omitted at "seats" of T, permanent: false`},
		{outcome(thin.Results(0)), `omitted at "" of T, permanent: true`},
		{outcome(committed.Result(0)), `assent: branch 0, at "seats", is not an action: use Results`},
		{outcome(committed.Results(1)), `assent: branch 1 is the action "charge": use Result`},
		{outcome(committed.Results(7)), "assent: transaction T has 7 branches, so 7 is not an index of one"},
	} {
		if got, want := c[0], c[1]; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
