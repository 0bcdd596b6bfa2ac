package remote

import (
	"bufio"
	"bytes"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// write is a faster http.Request.Write. That method needs a header map, which it sorts and sanitizes at
// a cost of over 5% of a coordinator's time, so it is used only for unusual requests, such as those
// that need sanitizing. proxy is the proxy that forwards the request, or nil.
func write(w *bufio.Writer, r *outgoing, proxy *url.URL) error {
	if proxy != nil {
		req := r.request()
		if credentials := proxyAuthorization(proxy); credentials != "" {
			req.Header.Set("Proxy-Authorization", credentials)
		}
		return req.WriteProxy(w)
	}
	uri, host := r.url.RequestURI(), r.url.Host
	if len(r.body) == 0 || !printable(uri) || !printable(host) || strings.Contains(host, "%") ||
		slices.ContainsFunc(r.values, func(value string) bool { return !printable(value) }) {
		return r.request().Write(w)
	}
	head := append(append(w.AvailableBuffer(), "POST "...), uri...)
	head = append(append(head, " HTTP/1.1\r\nHost: "...), host...)
	head = strconv.AppendInt(append(head, "\r\nContent-Length: "...), int64(len(r.body)), 10)
	for i, name := range r.names { // the names are ours, or a credential's, which were validated
		head = append(append(head, "\r\n"...), name...)
		head = append(append(head, ": "...), r.values[i]...)
	}
	if _, err := w.Write(append(head, "\r\n\r\n"...)); err != nil {
		return err
	}
	_, err := w.Write(r.body)
	return err
}

// request converts r to an http.Request.
func (r *outgoing) request() *http.Request {
	header := http.Header{}
	for i, name := range r.names {
		header.Add(name, r.values[i])
	}
	if r.get {
		return &http.Request{Method: http.MethodGet, URL: r.url, Host: r.url.Host, Header: header}
	}
	return &http.Request{
		Method: http.MethodPost, URL: r.url, Host: r.url.Host, Header: header,
		Body: io.NopCloser(bytes.NewReader(r.body)), ContentLength: int64(len(r.body)),
	}
}

// printable reports whether a text is ASCII without control characters.
func printable[T string | []byte](text T) bool {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return false
		}
	}
	return true
}
