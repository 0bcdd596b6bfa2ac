package client

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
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
