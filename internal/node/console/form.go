package console

import (
	"context"
	"errors"
	"fmt"
	"html/template"
	"net/http"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

// form is the preview of an action: its effects, and the input that the operator must provide.
type form struct {
	Lead      string
	Warning   string        // a danger of the action or of what usually follows it
	First     template.HTML // a step that the operator should take first
	Effects   []effect
	Questions []question
	Default   string // the value of the answer that is selected at first; may be empty
	Fields    []field
	Hidden    map[string]string
	Button    string // empty if there is nothing to do; Lead then explains why
	Final     bool   // the action cannot be undone

	Payloads     []formPayload
	MorePayloads int  // number of branches whose payloads are not shown
	Withheld     bool // the viewer is not authorized to see payloads
	payloadBytes int
}

// effect is one line of a form's preview.
type effect struct {
	N       int
	Text    string
	Link    string
	Items   []template.HTML // the first few of the N affected items
	Warning bool
}

type question struct {
	Name, Text string
	Answers    []answer
}

type answer struct{ Value, Label, Help string }

type field struct{ Name, Label, Value string }

// MaxReasonBytes returns the limit on the reason, which the script applies while the operator types.
func (*form) MaxReasonBytes() int { return wire.MaxReasonBytes }

// add appends e to the preview, unless it affects nothing.
func (f *form) add(e effect) {
	if e.N > 0 {
		f.Effects = append(f.Effects, e)
	}
}

// countedEffect returns an effect on n items. Its text is the singular or plural phrase, followed by text.
func countedEffect(n int, one, many, text string) effect {
	return effect{N: n, Text: plural(n, one, many) + " " + text}
}

// shownItems is the number of an effect's items that the preview names.
const shownItems = 6

func (e effect) listing(items []string, show func(string) template.HTML) effect {
	for _, item := range items[:min(len(items), shownItems)] {
		e.Items = append(e.Items, show(item))
	}
	return e
}

func (e effect) withWarning() effect {
	e.Warning = true
	return e
}

func asCode(text string) template.HTML { return markup("<code>%s</code>", text) }

func nothingToDo(title, format string, args ...any) (view, error) {
	return view{Title: title, Data: &form{Lead: fmt.Sprintf(format, args...)}}, nil
}

// answerTo returns the operator's answer to q. It fails unless that is one of the offered answers.
func (v *pageRequest) answerTo(q question) (string, error) {
	for _, a := range q.Answers {
		if a.Value == v.Typed(q.Name) {
			return a.Value, nil
		}
	}
	return "", reason.New(reason.InvalidField, "choose an answer", "the question %q has not been answered", q.Text)
}

// submit performs the page's action. If the action is rejected, it shows the form again with the error.
func (v *pageRequest) submit(ctx context.Context) error {
	if err := v.readForm(maxFormBytes); err != nil {
		return err
	}
	t, err := v.act(ctx)
	if stale, ok := errors.AsType[*staleFormError](err); ok {
		t, err = flash{Text: stale.title() + ".", More: stale.text}, nil
	}
	switch {
	case err != nil && v.page.read == nil:
		return err
	case err != nil:
		var status int
		v.Problem, status = v.gate.Explain(err)
		if v.show(ctx, status) != nil {
			return err
		}
	case len(t.Failures) > 0:
		v.view = view{Title: count(len(t.Failures), "step", "steps") + " failed", Data: t}
		v.render(http.StatusConflict, "failures")
	default:
		return v.redirectWithFlash(t)
	}
	return nil
}

func (v *pageRequest) act(ctx context.Context) (flash, error) {
	if v.page.read != nil && input.Value(v.Typed("reason")) == "" {
		return flash{}, reason.New(reason.InvalidField, "enter one for the audit trail", "the reason is missing")
	}
	ctx, err := v.gate.WithReason(ctx, v.Typed("reason"))
	if err != nil {
		return flash{}, err
	}
	defer v.api.Changed()
	return v.page.act(ctx, v)
}
