package participant

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"

	"github.com/assent-tx/assent/internal/protocol/signature"
	"github.com/assent-tx/assent/participant/internal/protocol"
	"github.com/assent-tx/assent/participant/internal/serve"
)

// An action is called like an ordinary HTTP API: the body is the payload, and the rest is in headers.
//
//	POST …/actions/NAME/do        the payload                 200 the result, 422 refused
//	POST …/actions/NAME/run       the payload                 likewise; a do that may name its predecessor
//	POST …/actions/NAME/undo      {"payload":…,"result":…}    200
//	POST …/actions/NAME/validate  the payload                 200 valid, 422 refused
//
// Any other response is indefinite: the coordinator retries a do or an undo, and ignores a validation.

// actionNameIn returns the name of the action that a URL path refers to.
func actionNameIn(urlPath string) string { return path.Base(path.Dir(urlPath)) }

// runRoute ends the path of a do that may be part of a run.
const runRoute = "run"

// phaseAt returns the phase of the calls at one of an action's routes.
func phaseAt(route string) Phase {
	if route == runRoute {
		return PhaseDo
	}
	return Phase(route)
}

// servedAction returns the named action, if the resource has it and the action has the route.
func (h *binding) servedAction(name, route string) (info ActionInfo, served bool) {
	if h.actions == nil {
		return info, false
	}
	info, ok := h.actions.Actions()[name]
	return info, ok && info.Supports(phaseAt(route)) && (route != runRoute || info.Runs)
}

// serveAction handles a call for which servedAction has returned info.
func (h *binding) serveAction(ctx context.Context, w http.ResponseWriter, r *http.Request, route string, info ActionInfo) {
	phase, inRuns := phaseAt(route), route == runRoute
	name := actionNameIn(r.URL.Path)
	body := h.readBody(w, r)
	republish := r.Header.Get("Assent-When") == "after_expiry"
	afterCommit := republish || r.Header.Get("Assent-When") == "after_commit"
	// Clock skew may fail a call only while the transaction can still abort.
	recent := phase == PhaseDo && info.Undo && !afterCommit
	subject := signature.Subject{Key: r.Header.Get("Idempotency-Key"), Action: name, InRuns: inRuns}
	if body == nil || !h.auth.CheckSignature(w, r, body, recent) || !h.auth.CheckSubject(w, r, subject) {
		return
	}
	c, err := parseAction(r.Header, phase, body)
	if err != nil {
		serve.Fail(w, http.StatusBadRequest, err.Error())
		return
	}
	if c.Service != "" && c.Service != h.service {
		serve.Fail(w, http.StatusMisdirectedRequest, fmt.Sprintf("Assent-Service: %q, but this is %q", protocol.Clip(c.Service, 128), h.service))
		return
	}
	c.Action, c.AfterCommit, c.Republish = name, afterCommit, republish
	c.misfitPolicy = misfitPolicyIn(r.Header)
	if inRuns {
		c.InRuns, c.After = true, r.Header.Get("Assent-After")
	}
	result := json.RawMessage("{}")
	switch phase {
	case PhaseUndo:
		err = h.actions.Undo(ctx, c)
	case PhaseValidate:
		err = h.actions.Validate(ctx, c)
	default:
		var fields fieldReport
		c.fields = &fields
		if result, err = h.actions.Do(ctx, c); err == nil {
			fields.addTo(w.Header())
		}
	}
	var no *refusalError
	switch {
	case err == nil:
		serve.Reply(w, http.StatusOK, orNull(result))
	case phase != PhaseUndo && errors.As(err, &no):
		serve.Reply(w, http.StatusUnprocessableEntity, struct {
			Refused bool   `json:"refused,omitempty"`
			Reason  string `json:"reason"`
			Code    string `json:"code,omitempty"`
		}{info.RefusalIsFinal(c) || info.external && isStoredDecline(c, err), no.reason, no.code})
	default:
		h.writeError(w, string(phase), c, err)
	}
}
