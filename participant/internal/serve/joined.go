package serve

import (
	"bufio"
	"net"
	"net/http"
	"sync/atomic"
)

// UnansweredHeader names a transaction that must not commit: see package unanswered.
const UnansweredHeader = "Assent-Unanswered-Step"

// JoinedResponse is a ResponseWriter that adds UnansweredHeader when the response begins. The failed step
// may run in another goroutine, which must not touch the headers itself.
type JoinedResponse struct {
	http.ResponseWriter
	Transaction string
	Unanswered  atomic.Bool
}

// Mark sets the header if a step has had no response.
func (a *JoinedResponse) Mark() {
	if a.Unanswered.Load() {
		a.Header().Set(UnansweredHeader, a.Transaction)
	}
}

func (a *JoinedResponse) WriteHeader(status int) {
	a.Mark()
	a.ResponseWriter.WriteHeader(status)
}

func (a *JoinedResponse) Write(b []byte) (int, error) {
	a.Mark()
	return a.ResponseWriter.Write(b)
}

// Handlers and frameworks expect the following methods, as on the ResponseWriter of an http.Server.

func (a *JoinedResponse) Unwrap() http.ResponseWriter { return a.ResponseWriter }

func (a *JoinedResponse) Flush() { _ = a.FlushError() }

func (a *JoinedResponse) FlushError() error {
	a.Mark()
	return http.NewResponseController(a.ResponseWriter).Flush()
}

func (a *JoinedResponse) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return http.NewResponseController(a.ResponseWriter).Hijack()
}

func (a *JoinedResponse) CloseNotify() <-chan bool {
	if w, ok := a.ResponseWriter.(interface{ CloseNotify() <-chan bool }); ok {
		return w.CloseNotify()
	}
	return nil
}
