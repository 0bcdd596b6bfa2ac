package participant

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/auth/signature"
)

// An action is called like an ordinary HTTP API: the body is the payload, and the rest is in headers.
//
//	POST …/actions/NAME/do      the payload                 200 the result, 422 refused
//	POST …/actions/NAME/undo    {"payload":…,"result":…}    200
//
// Any other response is indefinite, and the coordinator retries.

// acting is a Resource with actions.
type acting interface {
	action(name string) *Action // nil if there is no such action
	do(ctx context.Context, c *Call) (Vote, error)
	undo(ctx context.Context, c *Call) error
}

func (p *Participant) action(name string) *Action {
	if a, has := p.cfg.Actions[name]; has {
		return &a
	}
	return nil
}

// actionAt returns the action named by a URL path, or nil if it is unknown or lacks that phase.
func (h *binding) actionAt(at string, phase Phase) *Action {
	r, can := h.resource.(acting)
	if !can {
		return nil
	}
	a := r.action(path.Base(path.Dir(at)))
	if a == nil || phase == PhaseUndo && a.Undo == nil {
		return nil
	}
	return a
}

func (h *binding) act(ctx context.Context, w http.ResponseWriter, r *http.Request, a *Action, phase Phase) {
	body := h.readBody(w, r)
	afterCommit := r.Header.Get("Assent-When") == "after_commit"
	// Clock skew may fail a call only while the transaction can still abort.
	recent := phase == PhaseDo && a.Undo != nil && !afterCommit
	subject := signature.Subject{Key: r.Header.Get("Idempotency-Key"), Action: path.Base(path.Dir(r.URL.Path))}
	if body == nil || !h.auth.checkSignature(w, r, body, recent) || !h.auth.checkSubject(w, r, subject) {
		return
	}
	c, err := parseAction(r.Header, phase, body)
	if err != nil {
		fail(w, http.StatusBadRequest, err.Error())
		return
	}
	if c.Service != "" && c.Service != h.service {
		fail(w, http.StatusMisdirectedRequest, fmt.Sprintf("Assent-Service: %q, but this is %q", clip(c.Service, 128), h.service))
		return
	}
	c.action, c.AfterCommit = a, afterCommit
	resource := h.resource.(acting) //nolint:forcetypeassert // actionAt has checked it
	if phase == PhaseUndo {
		if err := resource.undo(ctx, c); err != nil {
			h.writeError(w, string(phase), c, err)
			return
		}
		reply(w, http.StatusOK, struct{}{})
		return
	}
	v, err := resource.do(ctx, c)
	switch {
	case err != nil:
		h.writeError(w, string(phase), c, err)
	case v.Vote == "no":
		// "refused":true promises that no attempt has taken effect or ever will, so it needs a stored row.
		reply(w, http.StatusUnprocessableEntity, struct {
			Refused bool   `json:"refused,omitempty"`
			Reason  string `json:"reason"`
		}{a.marked || c.mayRefuse(), v.Reason})
	case len(v.Results) == 0:
		reply(w, http.StatusOK, nil)
	default:
		reply(w, http.StatusOK, v.Results[0])
	}
}

// parseAction parses a call of an action. Idempotency-Key is the only required header.
func parseAction(h http.Header, phase Phase, body []byte) (*Call, error) {
	key := strings.Split(h.Get("Idempotency-Key"), "/")
	if len(key) != 3 || key[2] != string(phase) {
		return nil, fmt.Errorf("Idempotency-Key: %q is not transaction/branch/%s", clip(h.Get("Idempotency-Key"), 128), phase)
	}
	c := &Call{
		Phase: phase, Transaction: key[0], Service: h.Get("Assent-Service"), Cluster: h.Get("Assent-Cluster"), Identity: h.Get("Assent-Identity"),
		Token: h.Get("Assent-Token"), ForgottenBelow: h.Get("Assent-Forgotten-Below"), OnePhase: true,
	}
	branch, err := strconv.ParseUint(key[1], 10, 32)
	if err != nil {
		return nil, fmt.Errorf("Idempotency-Key: %q is not a valid branch number", clip(key[1], 32))
	}
	c.Branch = uint32(branch)
	if term := h.Get("Assent-Term"); term != "" {
		if c.Term, err = strconv.ParseUint(term, 10, 64); err != nil {
			return nil, fmt.Errorf("Assent-Term: %q is not a number", clip(term, 32))
		}
	}
	shard, err := shardIn(h, "Assent-Shard")
	if err != nil {
		return nil, err
	}
	shards, err := shardIn(h, "Assent-Shards")
	if err != nil {
		return nil, err
	}
	if err := c.check(shard, shards); err != nil {
		return nil, err
	}
	payload := json.RawMessage(body)
	if phase == PhaseUndo {
		var undo struct{ Payload json.RawMessage }
		if err := json.Unmarshal(body, &undo); err != nil {
			return nil, fmt.Errorf("body: %w", err)
		}
		payload = undo.Payload
	}
	if !json.Valid(payload) {
		return nil, errors.New("the payload is missing or is not valid JSON")
	}
	c.Operations, c.Count = []json.RawMessage{payload}, 1
	c.Digest = Digest(c.Operations)
	return c, nil
}

// shardIn parses a numeric header. It returns nil if the header is absent.
func shardIn(h http.Header, name string) (*uint32, error) {
	text := h.Get(name)
	if text == "" {
		return nil, nil //nolint:nilnil // an absent header is not an error
	}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("%s: %q is not a number", name, clip(text, 32))
	}
	given := uint32(n)
	return &given, nil
}
