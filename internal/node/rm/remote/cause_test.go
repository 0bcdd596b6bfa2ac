package remote

import (
	"io"
	"net/http"
	"testing"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
)

func TestPageWithAnAccepted404IsAnErrorInTheBody(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNotFound)
		_, _ = io.WriteString(w, "<!DOCTYPE html><title>Not found</title>")
	})
	undo, endpoint := call(rm.Undo), at(s.URL)
	undo.Action, undo.Operations = "book", [][]byte{[]byte("{}")}
	endpoint.Actions = map[string]rm.Action{"book": {DoURL: s.URL, UndoURL: s.URL, Timeout: deadline, Undone: []int{http.StatusNotFound}}}
	if r := ask(t, newClient(t, Config{}), undo, endpoint); r.Cause != failure.ErrorInBody {
		t.Errorf("result = %+v, want an error in the body", r)
	}
}
