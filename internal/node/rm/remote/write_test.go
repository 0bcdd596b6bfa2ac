package remote

import (
	"bufio"
	"bytes"
	"errors"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
)

// A server parses the same request whether this package or net/http wrote it.
func TestRequestWriterMatchesNetHTTP(t *testing.T) {
	for _, target := range []string{"http://hotel/book", "https://[::1]:8443", "http://[fe80::1%25eth0]/a%2Fb?c=d", "http://bücher.example/ä ö"} {
		u, err := url.Parse(target)
		if err != nil {
			t.Fatal(err)
		}
		for _, value := range []string{"plain", " blanks ", "two\r\nLines: 1", "ü", strings.Repeat("long", 2000)} {
			for _, body := range []string{"", "1", strings.Repeat("x", 10_000)} {
				request := func() *outgoing {
					return newRequest(u, &rm.Call{Phase: rm.Do, Identity: value, Request: dispatch.Request{Action: "book"}}, []byte(body))
				}
				got := asRead(t, func(w *bufio.Writer) error { return write(w, request(), nil) })
				want := asRead(t, func(w *bufio.Writer) error { return request().request().Write(w) })
				if got != want {
					t.Errorf("%.500q\ninstead of\n%.500q", got, want)
				}
			}
		}
	}
}

func asRead(t *testing.T, send func(*bufio.Writer) error) string {
	t.Helper()
	var sent bytes.Buffer
	w := bufio.NewWriter(&sent)
	if err := errors.Join(send(w), w.Flush()); err != nil {
		t.Fatal(err)
	}
	req, err := http.ReadRequest(bufio.NewReader(&sent))
	if err != nil {
		t.Fatal(err)
	}
	text, err := httputil.DumpRequest(req, true)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// A credential overrides a default header, and may have several values for one name.
func TestCredentialReplacesHeaders(t *testing.T) {
	u := &url.URL{Scheme: "https", Host: "hotel"}
	added := http.Header{"User-Agent": {"shop"}, "X-Scope": {"a", "b"}}
	tr := &Transport{credentials: map[string]Credential{"hotel": {Origin: u, Header: func() http.Header { return added }}}}
	r := newRequest(u, &rm.Call{Phase: rm.Do, Request: dispatch.Request{Action: "book"}}, []byte("1"))
	defer r.free()
	if _, err := tr.authorize(r, "hotel"); err != nil {
		t.Fatal(err)
	}
	got := asRead(t, func(w *bufio.Writer) error { return write(w, r, nil) })
	if strings.Count(got, "User-Agent") != 1 || !strings.Contains(got, "User-Agent: shop\r\n") || !strings.Contains(got, "X-Scope: a\r\nX-Scope: b\r\n") {
		t.Errorf("request = %q, want only the credential's User-Agent, and both scopes", got)
	}
}
