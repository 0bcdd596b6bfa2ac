package driver

import (
	"context"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

const (
	maxTypoEdits        = 2    // how far a misspelled name may be from the registered one
	maxSearchedServices = 1000 // with more services than this, no name is suggested, so that a rejection stays cheap
)

// withSuggestion adds a "did you mean" hint to an UNKNOWN_SERVICE error. requested lists the services that the request
// names. An authenticated caller gets no suggestion: its roles may forbid it to see the suggested service, and the
// driver does not know the roles.
func (reg *registry) withSuggestion(ctx context.Context, refused *reason.Error, requested []string) *reason.Error {
	if refused.Code != reason.UnknownService || wire.CallerOf(ctx).Name != "" || reg.byName.Len() > maxSearchedServices {
		return refused
	}
	at := slices.IndexFunc(requested, func(name string) bool { return refused.Message == unknownError(name).Message })
	if at < 0 {
		return refused
	}
	name := requested[at]
	candidates := slices.DeleteFunc(reg.byName.Keys(), func(other string) bool {
		return max(len(name)-len(other), len(other)-len(name)) > maxTypoEdits
	})
	nearest := input.Nearest(name, candidates)
	if nearest == "" || input.Edits(name, nearest) > min(maxTypoEdits, len(name)/2) {
		return refused
	}
	suggesting := *refused
	suggesting.Hint = fmt.Sprintf("did you mean %q? if not, %s", nearest, refused.Hint)
	return &suggesting
}
