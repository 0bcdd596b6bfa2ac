package serve

import (
	"errors"
	"fmt"
	"mime"
	"net/http"
	"strconv"
	"time"

	"github.com/assent-tx/assent/internal/protocol/batch"
	"github.com/assent-tx/assent/internal/text/verbatim"
)

// CheckMethod reports whether r has the given method. If not, it writes the error response.
func CheckMethod(w http.ResponseWriter, r *http.Request, method string) bool {
	if r.Method != method {
		w.Header().Set("Allow", method)
		Fail(w, http.StatusMethodNotAllowed, "method "+r.Method+" is not allowed here")
	}
	return r.Method == method
}

// ReadBody reads the body of a request whose signature is not verified yet. On failure it writes the error response
// and returns nil.
func (d *Authenticator) ReadBody(w http.ResponseWriter, r *http.Request, mediaType string, maxBytes int64, timeout time.Duration) []byte {
	if t, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || t != mediaType {
		Fail(w, http.StatusUnsupportedMediaType, "Content-Type is not "+mediaType)
		return nil
	}
	if d.keys != nil { // the call holds a slot before it is authenticated, and must not keep it indefinitely
		control := http.NewResponseController(w)
		_ = control.SetReadDeadline(time.Now().Add(timeout)) // if unsupported, the server's timeouts apply
	}
	body, err := batch.ReadAll(http.MaxBytesReader(w, r.Body, maxBytes), r.ContentLength)
	if err != nil {
		if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
			Fail(w, http.StatusRequestEntityTooLarge, fmt.Sprintf("body over the limit of %d bytes", tooLarge.Limit))
			return nil
		}
		Fail(w, http.StatusBadRequest, "body: "+err.Error())
		return nil
	}
	return body
}

// Fail writes an error response.
func Fail(w http.ResponseWriter, status int, message string) {
	Reply(w, status, struct {
		Error string `json:"error"`
	}{message})
}

// Reply writes v as a JSON response.
func Reply(w http.ResponseWriter, status int, v any) {
	body, err := verbatim.JSON(v)
	if err != nil { // a handler returned results that are not JSON
		status, body = http.StatusInternalServerError, []byte(`{"error":"the response is not valid JSON"}`)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // a caller that disconnected will retry
}
