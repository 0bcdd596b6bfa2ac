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
	case w.Called == 0:
		return flash{Text: "There is nothing to retry at " + name + " right now."}, nil
	case w.Responded == 0 && w.Service.Health.Cause == failure.NoResponse:
		return flash{Text: name + " is still not responding.", ServiceError: w.Error, Critical: true, WhileFailing: name}, nil
	case w.Responded == 0:
		return flash{Text: "Calls to " + name + " still fail.", ServiceError: w.Error, Critical: true, WhileFailing: name}, nil
	}
	t := flash{
		Text:         fmt.Sprintf("%s responded for %s of %s.", name, number(w.Responded), count(w.Called, "branch", "branches")),
		ServiceError: w.Error, Critical: w.Responded < w.Called,
	}
	if t.Critical {
		t.WhileFailing = name
	}
	return t, nil
}
