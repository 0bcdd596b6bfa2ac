package participant

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/assent-tx/assent/participant/internal/payload"
	"github.com/assent-tx/assent/participant/internal/serve"
	"github.com/assent-tx/assent/participant/internal/store"
)

// A misfit is a payload that its handler's type cannot decode, or that has a field which decoding would drop. Every call
// is judged before any work, and the coordinator says in Assent-On-Misfit what follows:
//
//	                cannot be decoded    has unknown fields
//	decline         421                  421
//	refuse          blocked              blocked
//	anything else   blocked              runs without them
//
// A blocked call proceeds as usual until its handler would run, and is refused only there. So a duplicate still gets the
// response of an earlier attempt, which another version may have committed. A blocked undo fails, and is retried.
//
// A commit or rollback has no such header, and the coordinator does not log what a prepare has checked. So the prepared row
// marks each operation whose prepare has dropped no field, and a version that would drop one cannot finish that branch.

const (
	onMisfitDecline = "decline"
	onMisfitRefuse  = "refuse"

	codeUnknownField = "UNKNOWN_FIELD"
	maxShownFields   = 5 // in a text, and in Assent-Dropped-Fields
)

// misfitPolicy is what a call's headers say about misfits.
type misfitPolicy struct {
	onMisfit string
	ignored  string // tokens, separated by commas: the fields of a message that no instance knows, or those that an undo's do has dropped
}

func misfitPolicyIn(h http.Header) misfitPolicy {
	return misfitPolicy{onMisfit: h.Get("Assent-On-Misfit"), ignored: h.Get("Assent-Ignore-Fields")}
}

func (m misfitPolicy) declines() bool { return m.onMisfit == onMisfitDecline }

func (m misfitPolicy) checksFields() bool { return m.declines() || m.onMisfit == onMisfitRefuse }

// forbids reports whether a handler must not run without the unknown fields.
func (m misfitPolicy) forbids(unknown []string) bool {
	return m.checksFields() && len(m.withoutIgnored(unknown)) > 0
}

func (m misfitPolicy) withoutIgnored(unknown []string) []string {
	if len(unknown) == 0 || m.ignored == "" {
		return unknown
	}
	ignored := strings.FieldsFunc(m.ignored, func(r rune) bool { return r == ',' || r == ' ' })
	return slices.DeleteFunc(slices.Clone(unknown), func(path string) bool { return slices.Contains(ignored, payload.Token(path)) })
}

// misfitError describes a misfit. Its text quotes no value, so the coordinator may see it.
type misfitError struct {
	text     string
	unknown  []string // paths; empty if the payload cannot be decoded
	declined bool
}

func (e *misfitError) Error() string { return e.text }

func undecodable(handler string, why error) *misfitError {
	return &misfitError{text: "invalid payload: " + handler + " " + why.Error()}
}

func withUnknownFields(handler string, unknown []string) *misfitError {
	var shown []string
	for _, path := range unknown[:min(len(unknown), maxShownFields)] {
		shown = append(shown, payload.Quote(path))
	}
	return &misfitError{unknown: unknown, text: fmt.Sprintf("invalid payload: %s does not know %s: "+
		`deploy a version that does, or give its type a map[string]any with the tag json:",embed"`, handler, strings.Join(shown, ", "))}
}

func (e *misfitError) refusal() error {
	if len(e.unknown) > 0 {
		return refuse(e.text, codeUnknownField, false)
	}
	return No(e.text)
}

// replyDeclined sends the 421 of a decline.
func (e *misfitError) replyDeclined(w http.ResponseWriter) {
	tokens := payload.Tokens(e.unknown)
	w.Header().Set("Connection", "close") // so that a load balancer chooses again; a batch does not pass it on
	serve.Reply(w, http.StatusMisdirectedRequest, struct {
		Error   string   `json:"error"`
		Unknown []string `json:"unknown_fields"`
	}{e.text, tokens[:min(len(tokens), payload.MaxUnknown)]})
}

// judgment is the result of comparing a call's payloads with their handlers' types.
type judgment struct {
	misfit   *misfitError // what blocks the call, or nil
	position int          // of that payload in its branch
	dropped  []string     // the unknown fields, if they do not block the call
	decoded  []decoded    // for the handlers that have not run yet, in their order
}

// decoded is a payload and its value.
type decoded struct {
	as    *payload.Type
	text  json.RawMessage
	value any
}

// decode keeps the value of text for the handler, and returns its unknown fields. A nil type takes any payload.
func (j *judgment) decode(t *payload.Type, text json.RawMessage) (unknown []string, err error) {
	if t == nil {
		return nil, nil
	}
	value, unknown, err := t.Decode(text)
	if err != nil {
		return nil, err
	}
	j.decoded = append(j.decoded, decoded{t, text, value})
	return unknown, nil
}

// block records a misfit. The first one gives the text, unless only a later one cannot be decoded.
func (j *judgment) block(position int, misfit *misfitError) {
	switch {
	case j.misfit == nil, len(j.misfit.unknown) > 0 && len(misfit.unknown) == 0:
		j.misfit, j.position = misfit, position
	case len(j.misfit.unknown) > 0 && len(j.misfit.unknown) < payload.MaxUnknown:
		for _, path := range misfit.unknown {
			if !slices.Contains(j.misfit.unknown, path) {
				j.misfit.unknown = append(j.misfit.unknown, path)
			}
		}
	}
}

type judgmentKey struct{}

// takeDecoded returns the next value of the call's judgment if it is that of text, or else nil: a wrapper may have
// replaced the payload. It returns each value only once, because a handler may change its argument before the database
// makes it run again.
func takeDecoded(ctx context.Context, t *payload.Type, text json.RawMessage) any {
	j, ok := ctx.Value(judgmentKey{}).(*judgment)
	if !ok || len(j.decoded) == 0 || j.decoded[0].as != t || !bytes.Equal(j.decoded[0].text, text) {
		return nil
	}
	value := j.decoded[0].value
	j.decoded = j.decoded[1:]
	return value
}

// judgeOperations returns a copy of a prepare or an execute that has its judgment, or an error if the call is declined.
func (p *Participant) judgeOperations(ctx context.Context, c *Call) (context.Context, *Call, error) {
	if len(p.cfg.Operations) == 0 {
		return ctx, c, nil
	}
	judged := *c
	j := &judged.judgment
	for i, text := range c.Operations {
		position := c.First + c.Executed + i
		name, op, problem := dispatcher{operations: p.cfg.Operations}.lookUp(text)
		if problem != "" {
			if c.misfitPolicy.declines() { // otherwise the dispatcher refuses it
				j.block(position, &misfitError{text: problem})
			}
		} else if unknown, err := j.decode(op.types.work, text); err != nil {
			j.block(position, undecodable(name, err))
		} else if len(unknown) > 0 && c.misfitPolicy.checksFields() {
			j.block(position, withUnknownFields(name, unknown))
		} else if judged.marksChecked(&op) {
			judged.markChecked(i)
		}
	}
	ctx, err := p.admitJudged(ctx, &judged)
	return ctx, &judged, err
}

// marksChecked reports whether the call marks an operation whose payload fits.
func (c *Call) marksChecked(op *Operation) bool {
	return c.Phase == PhasePrepare && !c.OnePhase && c.misfitPolicy.checksFields() && op.Commit != nil && op.types.work.Inspectable()
}

// markChecked makes the prepared row say that the prepare has dropped no field of Operations[i].
func (c *Call) markChecked(i int) {
	if c.stored == nil {
		c.stored = slices.Clone(c.Operations)
	}
	c.stored[i] = store.MarkChecked(c.Operations[i])
}

// withExecuted returns a copy of an open branch's prepare, whose operations begin with those that have been executed.
func (p *Participant) withExecuted(c *Call, executed []json.RawMessage) *Call {
	whole := *c
	whole.Operations = slices.Concat(executed, c.Operations)
	if c.stored != nil {
		whole.stored = slices.Concat(executed, c.stored)
	}
	for i := 0; i < len(executed) && len(p.cfg.Operations) > 0; i++ {
		// An execute without an instruction may have dropped fields.
		_, op, _ := dispatcher{operations: p.cfg.Operations}.lookUp(executed[i])
		if c.marksChecked(&op) && len(op.types.work.Unknown(executed[i])) == 0 {
			whole.markChecked(i)
		}
	}
	return &whole
}

// judgeStored returns the payloads of a prepared row, or an error if this version lacks a field that their prepare had.
func (p *Participant) judgeStored(stored []json.RawMessage) (payloads []json.RawMessage, err error) {
	for _, operation := range stored {
		text, checked := store.CutChecked(operation)
		if checked {
			name, op, _ := dispatcher{operations: p.cfg.Operations}.lookUp(text) // the dispatcher reports a missing operation
			if unknown := op.types.work.Unknown(text); len(unknown) > 0 {
				return nil, withUnknownFields(name, unknown)
			}
		}
		payloads = append(payloads, text)
	}
	return payloads, nil
}

// judge compares the payload of a do, an undo or a validation with the action's types.
func (a *Action) judge(name string, phase Phase, policy misfitPolicy, text json.RawMessage) (j judgment) {
	var unknown []string
	var err error
	handler := name
	switch phase {
	case PhaseUndo: // the undo's own type may omit fields on purpose
		_, err = j.decode(a.types.undo, text)
		handler, unknown = "the undo of "+name, policy.withoutIgnored(a.types.work.Unknown(text))
	case PhaseValidate:
		_, err = j.decode(a.types.validate, text)
	default:
		unknown, err = j.decode(a.types.work, text)
	}
	switch {
	case err != nil:
		j.misfit = undecodable(handler, err)
	case policy.forbids(unknown):
		j.misfit = withUnknownFields(name, unknown)
	default:
		j.dropped = unknown
	}
	return j
}

// admitJudged returns the context for the call's handlers, or an error if the call is declined.
func (p *Participant) admitJudged(ctx context.Context, c *Call) (context.Context, error) {
	misfit := c.judgment.misfit
	if misfit == nil || !c.misfitPolicy.declines() {
		return context.WithValue(ctx, judgmentKey{}, &c.judgment), nil
	}
	if err := p.checkIdentity(c); err != nil { // the service of other data must not pass for a version of this one
		return ctx, err
	}
	misfit.declined = true
	return ctx, misfit
}

// blocked returns the error that takes the place of the call's handler, or nil.
func (c *Call) blocked() error {
	switch misfit := c.judgment.misfit; {
	case misfit == nil:
		return nil
	case c.Phase == PhaseUndo:
		return misfit
	case c.action != nil:
		return misfit.refusal()
	default:
		return AtOperation(c.judgment.position, misfit.refusal())
	}
}

// fieldReport is what the response to a successful do says about the payload's fields.
type fieldReport struct {
	checked bool
	dropped []string
}

func (r *fieldReport) addTo(h http.Header) {
	if r.checked {
		h.Set("Assent-Fields", "checked")
	}
	if tokens := payload.Tokens(r.dropped); len(tokens) > 0 {
		h.Set("Assent-Dropped-Fields", strings.Join(tokens[:min(len(tokens), maxShownFields)], ","))
	}
}
