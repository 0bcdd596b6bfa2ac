//go:build integration

package ways

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// request is a request to the API that can be sent again, to any node.
type request struct {
	method, path, body string
	batched            bool
}

type response struct {
	status int
	header http.Header
	body   string
}

func (r response) has(text string) bool { return strings.Contains(r.body, text) }

func (r response) forwarded() bool { return r.header.Get("Assent-Forwarded") != "" }

func (r response) String() string {
	return fmt.Sprintf("%d (forwarded: %t) %s", r.status, r.forwarded(), r.body)
}

// send lets the node hold the request for the given time. A batched request is the second line, after a malformed one.
func (q request) send(ctx context.Context, node, timeout string) (response, error) {
	if q.batched {
		q.path, q.body = q.path+":batch", "malformed\n"+q.body
	}
	r, err := http.NewRequestWithContext(ctx, q.method, node+q.path, strings.NewReader(q.body))
	if err != nil {
		return response{}, err
	}
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Assent-Timeout", timeout)
	got, err := http.DefaultClient.Do(r)
	if err != nil {
		return response{}, err
	}
	defer got.Body.Close()
	if !q.batched || got.StatusCode != http.StatusOK {
		body, err := io.ReadAll(got.Body)
		return response{got.StatusCode, got.Header, string(body)}, err
	}
	for lines := json.NewDecoder(got.Body); ; {
		var line struct {
			Line, Status int
			Forwarded    string
			Body         json.RawMessage
		}
		if err := lines.Decode(&line); err != nil {
			return response{}, err
		}
		if line.Line == 2 {
			got.Header.Set("Content-Type", "application/json")
			got.Header.Set("Assent-Forwarded", line.Forwarded)
			return response{line.Status, got.Header, string(line.Body)}, nil
		}
	}
}

// tap is the HTTP transport of one attempt. It records the requests of the attempt's latest transaction: Run begins
// another transaction if a leader changes during an execute.
type tap struct {
	batches bool // send submissions in batches, which the Go client does only under load
	resends bool

	mu       sync.Mutex
	latestID string
	requests []request
}

func (t *tap) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Body == nil || r.Body == http.NoBody { // discovery, heartbeats and rollbacks
		return http.DefaultTransport.RoundTrip(r)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	q := request{r.Method, r.URL.Path, string(body), t.batches && r.URL.Path == "/v1/transactions"}
	if err := t.record(q); err != nil {
		return nil, err
	}
	node, timeout := "http://"+r.URL.Host, r.Header.Get("Assent-Timeout")
	got, err := q.send(r.Context(), node, timeout)
	if err == nil && t.resends {
		got, err = q.send(r.Context(), node, timeout)
	}
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: got.status, Header: got.header, ContentLength: -1, Body: io.NopCloser(strings.NewReader(got.body))}, nil
}

func (t *tap) record(q request) error {
	var body struct{ ID string }
	if err := json.Unmarshal([]byte(q.body), &body); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if body.ID != "" && body.ID != t.latestID {
		t.latestID, t.requests = body.ID, nil
	}
	if !slices.Contains(t.requests, q) {
		t.requests = append(t.requests, q)
	}
	return nil
}

// id returns "" before the first request.
func (t *tap) id() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.latestID
}

func (t *tap) sent() []request {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.requests)
}
