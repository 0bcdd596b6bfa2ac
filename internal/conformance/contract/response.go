package contract

import (
	"bytes"
	"fmt"
	"net/http"

	"github.com/assent-tx/assent/internal/node/rm"
)

var phases = map[string]rm.Phase{
	"prepare": rm.Prepare, "execute": rm.Execute, "commit": rm.Commit, "rollback": rm.Rollback, "status": rm.Status,
}

// response is a participant's response.
type response struct {
	status      int  // 0 if there was no HTTP response; Reason then describes what happened
	busy        bool // the service has put the call off, as with a 503
	contentType string
	identity    string // as echoed in the header
	header      http.Header
	body        string
	rm.Result
}

func (a response) String() string {
	if a.status == 0 {
		return a.Reason
	}
	const excerpt = 500
	text := fmt.Sprintf("%d %.*s", a.status, excerpt, bytes.TrimSpace([]byte(a.body)))
	if a.Kind == rm.Indefinite {
		text += " (" + a.Reason + ")"
	}
	return text
}

// kind classifies the response in one word: yes, no, read_only (prepare), executed, refused
// (execute), done, unknown, committed, rolled_back (finish: a contradiction), prepared (status),
// or indefinite.
func (a response) kind() string {
	if a.Kind == rm.Contradicts || a.Kind == rm.Known {
		return a.Outcome.String()
	}
	return a.Kind.String()
}

// settled is like kind, but resolves a doubtful response with a status call, as the coordinator does.
func (b *branch) settled(a response, phase string) string {
	if p := phases[phase]; !b.env.suite.target.NoStatus && rm.Doubtful(p, &a.Result) {
		word := b.call("status")
		a.Result = rm.Settled(p, &a.Result, &word.Result)
	}
	return a.kind()
}
