package console

import (
	"context"
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/failure"
)

func wakeService(ctx context.Context, v *pageRequest) (flash, error) {
	name := v.Query.Get("service")
	w, err := v.api.Wake(ctx, name)
	switch {
	case err != nil:
		return flash{}, err
	case v.Query.Has("sweep"):
		return flash{Text: "A sweep of " + name + " has started.", More: "The finding clears if the sweep finds no problems."}, nil
	case w.Asked == 0:
		return flash{Text: "There is nothing to retry at " + name + " right now."}, nil
	case w.Answered == 0 && w.Service.Health.Cause == failure.NoResponse:
		return flash{Text: name + " is still not responding.", Said: w.Error, Grave: true}, nil
	case w.Answered == 0:
		return flash{Text: "Calls to " + name + " still fail.", Said: w.Error, Grave: true}, nil
	}
	return flash{
		Text: fmt.Sprintf("%s responded for %s of %s.", name, number(w.Answered), count(w.Asked, "branch", "branches")),
		Said: w.Error, Grave: w.Answered < w.Asked,
	}, nil
}
