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
	maxSearchedServices = 1000 // keeps a rejection cheap
)

// withSuggestion adds a similar name to the rejection of an unknown service, which is among requested. An authenticated
// caller gets none: the driver does not know its roles, which may hide that service.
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
