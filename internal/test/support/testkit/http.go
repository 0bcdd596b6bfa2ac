package testkit

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// requestTimeout keeps a silent server from hanging a test whose context has no deadline.
const requestTimeout = 5 * time.Minute

// LocalRequest is like httptest.NewRequest, but its sender is on loopback, so a participant without a key accepts it.
func LocalRequest(method, target string, body io.Reader) *http.Request {
	r := httptest.NewRequest(method, target, body)
	r.RemoteAddr = "127.0.0.1:1"
	return r
}

// Request is an HTTP request whose response is read in full. Its connection is closed afterwards, so goleak finds no
// goroutine of it, and no later request uses a connection to a server that has restarted.
type Request struct {
	Method     string // the default is GET
	URL        string
	Body       string
	Header     http.Header       // Content-Type is application/json unless it is set here
	Transport  http.RoundTripper // optional, for TLS or credentials
	NoRedirect bool              // return a redirect instead of following it
}

// Do sends the request. No status counts as an error.
func (r Request) Do(ctx context.Context) (status int, body string, err error) {
	req, err := http.NewRequestWithContext(ctx, r.Method, r.URL, strings.NewReader(r.Body))
	if err != nil {
		return 0, "", err
	}
	req.Close = true
	req.Header.Set("Content-Type", "application/json")
	maps.Copy(req.Header, r.Header)
	client := http.Client{Transport: r.Transport, Timeout: requestTimeout}
	if r.Transport == nil {
		client.Transport = &http.Transport{DisableKeepAlives: true}
	}
	if r.NoRedirect {
		client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(text), err
}

// Send is like Do, but ends the test on an error.
func (r Request) Send(ctx context.Context, t testing.TB) (status int, body string) {
	t.Helper()
	status, body, err := r.Do(ctx)
	NoError(t, err)
	return status, body
}

// Send is [Request.Send] for a request without further settings.
func Send(ctx context.Context, t testing.TB, method, url, content string) (status int, body string) {
	t.Helper()
	return Request{Method: method, URL: url, Body: content}.Send(ctx, t)
}

// Get returns the body of the response from url, whatever its status.
func Get(t testing.TB, url string) string {
	t.Helper()
	_, body := Request{URL: url}.Send(t.Context(), t)
	return body
}
