package server

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A request body means the same however its file was saved, or is rejected with a hint.
func TestBodyInAnyEncodingIsDecodedOrRejectedWithAHint(t *testing.T) {
	f := &fake{}
	s := newServer(t, f, Limits{})
	const body = "{\n \"operations\": [{\"service\": \"a\", \"payload\": \"\ufeff \"}]\n}\n"
	for _, text := range []string{body, "\ufeff" + body, strings.ReplaceAll(body, "\n", "\r\n"), strings.ReplaceAll(body, "\n", "\r"), "\n\t" + body + "\n\n"} {
		w := send(t, s, "POST", "/v1/transactions", text)
		if got := f.submits[len(f.submits)-1].Operations[0].Payload; w.Code != 200 || string(got) != "\"\ufeff \"" {
			t.Errorf("%q: %d, payload %q", text, w.Code, got)
		}
	}
	for text, hint := range map[string]string{
		"\xff\xfe{\x00}\x00": "save it as UTF-8", "{\x00}\x00": "save it as UTF-8", "\x00{\x00}": "save it as UTF-8", "{“operations”:[]}": "straight double quotes", "{'operations':[]}": "straight double quotes",
		"{\u00a0\"operations\":[]}": "invisible character", "{\"operations\"\u200b:[]}": "invisible character",
		`{"operations":[],}`: "remove the comma", "// transfer\n{}": "remove the comment", "```json\n{}\n```": "Markdown", `{"operations":[{"payload":NaN}]}`: "no True", `{"operations":[{"payload":True}]}`: "no True",
	} {
		w := send(t, s, "POST", "/v1/transactions", text)
		if e := readError(t, w); w.Code != 400 || e.Details[0].Reason != "INVALID_JSON" || !strings.Contains(e.Details[0].Metadata["hint"], hint) {
			t.Errorf("%q: %d %s", text, w.Code, w.Body)
		}
	}
	for _, url := range []string{"http://h/p ", "http://$HOST/p", "http://h;/p", "http://h\u200b/p"} {
		if w := send(t, s, "PUT", "/v1/services/a", strings.Replace(goodPut, "http://h/p", url, 1)); readError(t, w).Details[0].Reason != "INVALID_URL" {
			t.Errorf("%q: %s", url, w.Body)
		}
	}
}

// An oversized body is rejected before it arrives.
func TestLargeUploadIsRejectedImmediately(t *testing.T) {
	s := newServer(t, &fake{}, Limits{MaxRequestBytes: 1 << 10, ReadTimeout: time.Hour})
	url, _ := serve(t, s)
	for _, size := range []int{2 << 10, 1 << 30} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.SetDeadline(time.Now().Add(20 * time.Second))
		if _, err := fmt.Fprintf(conn, "POST /v1/transactions HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n{", strings.TrimPrefix(url, "http://"), size); err != nil {
			t.Fatal(err)
		}
		r, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatalf("%d bytes: %v", size, err)
		}
		_ = r.Body.Close()
		if r.StatusCode != 413 || !r.Close {
			t.Errorf("%d bytes: %d, %v", size, r.StatusCode, r.Header)
		}
		_ = conn.Close()
	}
}
