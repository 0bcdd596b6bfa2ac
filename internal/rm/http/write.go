package rmhttp

import (
	"bufio"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// write is Request.Write for a request of newRequest. That method sorts and cleans the headers, which
// takes a twentieth of a coordinator's time, so it gets only what needs cleaning.
func write(w *bufio.Writer, req *http.Request) error {
	uri := req.URL.RequestURI()
	if req.ContentLength <= 0 || !printable(uri) || !printable(req.Host) || strings.Contains(req.Host, "%") {
		return req.Write(w)
	}
	head := append(append(w.AvailableBuffer(), "POST "...), uri...)
	head = append(append(head, " HTTP/1.1\r\nHost: "...), req.Host...)
	head = strconv.AppendInt(append(head, "\r\nContent-Length: "...), req.ContentLength, 10)
	for name, values := range req.Header { // names are ours, or those of a credential, which were checked
		for _, value := range values {
			if !printable(value) {
				return req.Write(w)
			}
			head = append(append(head, "\r\n"...), name...)
			head = append(append(head, ": "...), value...)
		}
	}
	if _, err := w.Write(append(head, "\r\n\r\n"...)); err != nil {
		return err
	}
	_, err := io.Copy(w, req.Body)
	return err
}

// printable reports whether a text is ASCII without control characters.
func printable(text string) bool {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return false
		}
	}
	return true
}
