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
	case w.Responded < w.Called:
		text := fmt.Sprintf("%s responded to %s of the %s calls that were retried.", name, number(w.Responded), number(w.Called))
		return flash{Text: text, ServiceError: w.Error, Critical: true, WhileFailing: name}, nil
	}
	// Only a few calls are retried at once, so their number says nothing about the work that waits.
	t := flash{Text: name + " is responding."}
	if n := w.Service.OpenTransactions; n > 0 {
		t.More = count(n, "transaction is", "transactions are") + " still open there. Assent continues with " + plural(n, "it.", "them.")
	}
	return t, nil
}
