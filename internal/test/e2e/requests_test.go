package e2e

import (
	"context"
	"net/http"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

func post(ctx context.Context, t *testing.T, proc *serveproc.Process, path, body string) string {
	t.Helper()
	return must200(ctx, t, http.MethodPost, proc.URL+path, body)
}

func must200(ctx context.Context, t *testing.T, method, url, body string) string {
	t.Helper()
	status, answer := testkit.Send(ctx, t, method, url, body)
	if status != http.StatusOK {
		t.Fatalf("%s %s: status %d, %s", method, url, status, answer)
	}
	return answer
}
