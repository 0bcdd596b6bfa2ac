package local

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/participant"
)

// fakeActions records its last call, and returns result and err.
type fakeActions struct {
	last   *participant.Call
	result string
	err    error
}

func (*fakeActions) Actions() map[string]participant.ActionInfo {
	return map[string]participant.ActionInfo{"book": {Undo: true, Validate: true}, "mail": {}}
}

func (f *fakeActions) Do(_ context.Context, c *participant.Call) (json.RawMessage, error) {
	f.last = c
	return json.RawMessage(f.result), f.err
}

func (f *fakeActions) Undo(_ context.Context, c *participant.Call) error {
	f.last = c
	return f.err
}

func (f *fakeActions) Validate(ctx context.Context, c *participant.Call) error { return f.Undo(ctx, c) }

func actionAt(prefix string) rm.Action {
	return rm.Action{DoURL: prefix + "/do", UndoURL: prefix + "/undo", ValidateURL: prefix + "/validate", Timeout: time.Minute}
}

func TestInProcessActionResultsAreClassified(t *testing.T) {
	no, none := participant.No("sold out"), [][]byte{nil}
	for name, c := range map[string]struct {
		phase       rm.Phase
		afterCommit bool
		resource    fakeActions
		want        rm.Result // Reason is matched as a substring
	}{
		"done":                     {rm.Do, false, fakeActions{result: `{ "room": 7 }`}, rm.Result{Kind: rm.Executed, Results: [][]byte{[]byte(`{"room":7}`)}}},
		"done without a result":    {rm.Do, true, fakeActions{result: "null"}, rm.Result{Kind: rm.Executed, Results: none}},
		"result too large":         {rm.Do, false, fakeActions{result: strings.Repeat("1", rm.MaxResponseBytes+1)}, rm.Result{Kind: rm.Executed, Results: none, Unusable: true}},
		"result not JSON":          {rm.Do, false, fakeActions{result: "{"}, rm.Result{Reason: "not valid JSON"}},
		"refused":                  {rm.Do, false, fakeActions{err: no}, rm.Result{Kind: rm.Refused, Reason: "sold out", Definite: true}},
		"refused after the commit": {rm.Do, true, fakeActions{err: no}, rm.Result{Kind: rm.Refused, Reason: "sold out"}},
		"failed":                   {rm.Do, true, fakeActions{err: errors.New("secret")}, rm.Result{Reason: "internal error"}},
		"undone":                   {rm.Undo, false, fakeActions{}, rm.Result{Kind: rm.Done}},
		"undo cannot refuse":       {rm.Undo, false, fakeActions{err: no}, rm.Result{Reason: "internal error"}},
		"valid":                    {rm.Validate, true, fakeActions{}, rm.Result{Kind: rm.Executed, Results: none}},
		"invalid":                  {rm.Validate, true, fakeActions{err: no}, rm.Result{Kind: rm.Refused, Reason: "sold out"}},
	} {
		t.Run(name, func(t *testing.T) {
			_, q, e := served(t, participant.ActionsOnly(&c.resource))
			e.Actions = map[string]rm.Action{"book": actionAt("http://" + host + "/assent/actions/book")}
			results := make(chan rm.Result)
			q.Call(&rm.Call{
				Phase: c.phase, OrderHash: "17",
				Request: dispatch.Request{Service: "bank", Action: "book", AfterCommit: c.afterCommit, Operations: [][]byte{[]byte("1")}},
			}, e, func(r rm.Result) { results <- r })
			r := <-results
			if r.Kind != c.want.Kind || r.Definite != c.want.Definite || r.Unusable != c.want.Unusable || !strings.Contains(r.Reason, c.want.Reason) || !reflect.DeepEqual(r.Results, c.want.Results) {
				t.Errorf("%.300v, want %+v", r, c.want)
			}
			if got := c.resource.last; got.Action != "book" || string(got.Phase) != c.phase.String() || got.AfterCommit != c.afterCommit || got.OrderHash != "17" || string(got.Operations[0]) != "1" {
				t.Errorf("the resource got %+v", got)
			}
		})
	}
}

func TestOtherActionsAtTheSameAddressGoOverHTTP(t *testing.T) {
	here, _, e := served(t, participant.ActionsOnly(&fakeActions{}))
	const base = "http://" + host + "/assent/actions/"
	e.Actions = map[string]rm.Action{"book": actionAt(base + "mail"), "mail": actionAt(base + "mail"), "other": actionAt(base + "other")}
	for action, phase := range map[string]rm.Phase{"book": rm.Do, "mail": rm.Undo, "other": rm.Do} {
		if r, handled := here.Send(&queue.Attempt{}, &rm.Call{
			Phase: phase, Request: dispatch.Request{Service: "bank", Action: action},
		}, &e); handled {
			t.Errorf("%s %s: %+v", phase, action, r)
		}
	}
}
