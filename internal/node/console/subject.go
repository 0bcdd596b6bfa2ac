package console

import (
	"context"
	"fmt"
	"strconv"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// A name can pass to another node, service or instance while a form is open. So a preview puts its subject's identity
// into the query, to which the form posts, and the action applies only to that identity.

// staleFormError ends a form whose subject has changed since the preview. The form shows it as a result, not as a failure.
type staleFormError struct {
	done bool // the change is the one that the form would have made
	text string
}

func (e *staleFormError) Error() string { return e.text }

func (e *staleFormError) title() string {
	if e.done {
		return "Already done"
	}
	return "Nothing has changed"
}

// alreadyDone returns the error for a form whose change has been made before.
func alreadyDone(format string, args ...any) error {
	return &staleFormError{done: true, text: fmt.Sprintf(format, args...)}
}

// gone returns the error for a subject that no longer exists. kind is "node" or "service".
func (v *pageRequest) gone(kind, name string, replaced bool) error {
	e := &staleFormError{done: v.page.removes == kind, text: name + " is already gone."}
	if replaced {
		e.text += " Another " + kind + " has its name now, and is not affected."
	}
	return e
}

// pin reports whether a query parameter has the given identity. If the parameter is absent, pin sets it.
func (v *pageRequest) pin(parameter, identity string) bool {
	if !v.Query.Has(parameter) {
		v.Query.Set(parameter, identity)
	}
	return v.Query.Get(parameter) == identity
}

// formService returns the service that a form is about.
func (v *pageRequest) formService(ctx context.Context) (wire.Service, error) {
	name := v.Query.Get("service")
	s, err := v.api.Service(ctx, name)
	switch {
	case hasReason(err, reason.NotFound) && (v.Query.Has("generation") || v.page.removes == "service"): // as after the Back button
		if v.posted("reason") {
			v.Query.Del("back") // the previous page may have been about the service
		}
		return s, v.gone("service", name, false)
	case err == nil && !v.pin("generation", strconv.FormatUint(s.Generation, 10)):
		return s, v.gone("service", name, true)
	}
	return s, err
}
