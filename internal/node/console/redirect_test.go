//go:build integration

package console_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/console"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestRedirectArrivesAfterASlowAction(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/settle" {
			_ = http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0)) // as if the server's timeout had passed
			console.Redirect(w, "done")
		}
	}))
	defer server.Close()
	response, err := server.Client().PostForm(server.URL+"/settle", nil)
	testkit.NoError(t, err)
	defer response.Body.Close()
	if got := response.Request.URL.Path; got != "/done" {
		t.Errorf("redirected to %s, want /done", got)
	}
}
