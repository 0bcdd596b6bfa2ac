package remote

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"testing"
)

const okLine = "HTTP/1.1 200 OK\r\n"

// answers maps each response to whether it takes the fast path.
var answers = map[string]bool{
	okLine + "Content-Type: application/json\r\nDate: Fri, 02 Jan 2026 03:04:05 GMT\r\nContent-Length: 2\r\n\r\n{}": true,
	okLine + "content-length: 0\r\nConnection: keep-alive\r\nKeep-Alive: timeout=5\r\n\r\n":                         true,
	okLine + "Content-Length: 4\r\n\r\n\r\n\r\n":                                                                    true,

	okLine:                                   false,
	okLine + "\r\n":                          false,
	okLine + "Content-Length: 0\r\n":         false,
	okLine + "Content-Length: 0":             false,
	okLine + "Content-Length: 3\r\n\r\n{}":   false,
	okLine + "Content-Length: 1\r\n\r\n{}":   false,
	okLine + "Content-Length: +2\r\n\r\n{}":  false,
	okLine + "Content-Length : 2\r\n\r\n{}":  false,
	okLine + " Content-Length: 2\r\n\r\n{}":  false,
	okLine + "Content-Length: 2\r\n\r\n{}\n": false,

	okLine + "Content-Length: 1\r\nContent-Length: 2\r\n\r\n{}":                 false,
	okLine + "Content-Length: \r\nContent-Length: 2\r\n\r\n{}":                  false,
	okLine + "Content-Length: 2\r\n 1\r\n\r\n{}":                                false,
	okLine + "Content-Length: 2\r\nconnection: close\r\n\r\n{}":                 false,
	okLine + "Content-Length: 2\r\nA: b\nConnection: close\r\n\r\n{}":           false,
	okLine + "Content-Length: 2\r\nContent-Encoding: gzip\r\n\r\n{}":            false,
	okLine + "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n": false,
	"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\n{}":                            false,
	"HTTP/1.1 202 Accepted\r\nContent-Length: 2\r\n\r\n{}":                      false,
}

func TestPlainOKRecognizesOnlySimple200Responses(t *testing.T) {
	for answer, want := range answers {
		if _, _, got := plainOK([]byte(answer)); got != want {
			t.Errorf("plainOK(%q) = %v", answer, got)
		}
	}
}

// The fast path must agree with net/http on every response that it accepts.
func FuzzPlainOK(f *testing.F) {
	for answer := range answers {
		f.Add([]byte(answer))
	}
	f.Fuzz(func(t *testing.T, answer []byte) {
		got, _, ok := plainOK(answer)
		if !ok {
			return
		}
		from := bufio.NewReader(bytes.NewReader(append(bytes.Clone(answer), '!')))
		resp, err := http.ReadResponse(from, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		want, err := io.ReadAll(resp.Body)
		rest, _ := io.ReadAll(from)
		if err != nil || !bytes.Equal(got, want) || string(rest) != "!" || resp.StatusCode != http.StatusOK || resp.Close || resp.Header.Get("Content-Encoding") != "" {
			t.Errorf("%q, but the library reads %q, %v, and leaves %q: %+v", got, want, err, rest, resp)
		}
	})
}
