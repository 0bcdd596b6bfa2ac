package bench

import (
	"bytes"
	"io"
	"net/http"
	"strings"

	"github.com/assent-tx/assent/discovery"
)

// externalTransport is the transport for benchmarking an already running coordinator. It sends requests to the
// coordinator like any other command, with the user's credentials. The floor's calls pass through unchanged.
type externalTransport struct {
	url   string
	nodes *discovery.Nodes
	bare  http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t *externalTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	path, ours := strings.CutPrefix(req.URL.String(), t.url+"/")
	if !ours {
		return t.bare.RoundTrip(req)
	}
	r := &discovery.Request{Method: req.Method, Path: "/" + path}
	if req.Body != nil {
		defer req.Body.Close()
		var err error
		if r.Body, err = io.ReadAll(req.Body); err != nil {
			return nil, err
		}
	}
	answer, err := t.nodes.Do(req.Context(), r)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: answer.Status, Header: answer.Header, Body: io.NopCloser(bytes.NewReader(answer.Body))}, nil
}
