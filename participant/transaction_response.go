package participant

import (
	"bufio"
	"net"
	"net/http"
	"sync/atomic"
)

// unansweredHeader names a transaction that must not commit: see package unanswered.
const unansweredHeader = "Assent-Unanswered-Step"

// joinedResponse is a ResponseWriter that adds unansweredHeader when the response begins. The failed step
// may run in another goroutine, which must not touch the headers itself.
type joinedResponse struct {
	http.ResponseWriter
	transaction string
	unanswered  atomic.Bool
}

func (a *joinedResponse) mark() {
	if a.unanswered.Load() {
		a.Header().Set(unansweredHeader, a.transaction)
	}
}

func (a *joinedResponse) WriteHeader(status int) {
	a.mark()
	a.ResponseWriter.WriteHeader(status)
}

func (a *joinedResponse) Write(b []byte) (int, error) {
	a.mark()
	return a.ResponseWriter.Write(b)
}

// Handlers and frameworks expect the remaining methods of a server's writer.

func (a *joinedResponse) Unwrap() http.ResponseWriter { return a.ResponseWriter }

func (a *joinedResponse) Flush() { _ = a.FlushError() }

func (a *joinedResponse) FlushError() error {
	a.mark()
	return http.NewResponseController(a.ResponseWriter).Flush()
}

func (a *joinedResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(a.ResponseWriter).Hijack()
}

func (a *joinedResponse) CloseNotify() <-chan bool {
	if w, ok := a.ResponseWriter.(interface{ CloseNotify() <-chan bool }); ok {
		return w.CloseNotify()
	}
	return nil
}
