package e2e

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

func post(ctx context.Context, t *testing.T, proc *serveproc.Process, path, body string) string {
	t.Helper()
	return must200(ctx, t, http.MethodPost, proc.URL+path, body)
}

func must200(ctx context.Context, t *testing.T, method, url, body string) string {
	t.Helper()
	status, answer := request(ctx, t, method, url, body)
	if status != http.StatusOK {
		t.Fatalf("%s %s: status %d, %s", method, url, status, answer)
	}
	return answer
}

func request(ctx context.Context, t *testing.T, method, url, body string) (status int, answer string) {
	t.Helper()
	return requestBy(ctx, t, &http.Transport{}, method, url, body)
}

func requestBy(ctx context.Context, t *testing.T, transport http.RoundTripper, method, url, body string) (status int, answer string) {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Close = true
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(raw)
}
