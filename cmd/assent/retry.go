package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type txnRetryCmd struct {
	clientFlags
	ID     string `arg:"" help:"Transaction ID."`
	Branch string `arg:"" help:"Branch ID (1, 2, ...), as shown by assent txn get."`
}

// Help is shown by --help.
func (*txnRetryCmd) Help() string {
	return `Retries a branch's failed call now instead of after its backoff, and reports the result. It
does not send a delayed message early. To retry all calls to a service, use assent service wake.

  assent txn list --service mail --state failing
  assent txn retry ID 2
  assent txn settle ID 2 undone --reason "no such address"      drops the message instead

Exit codes: 0 the call succeeded, or there was none to retry; 1 it failed again; 3 it has no
response yet; 4 the request was rejected.`
}

// Run retries the branch.
func (c *txnRetryCmd) Run(ctx context.Context, std *streams) error {
	response, err := c.client().do(ctx, http.MethodPost, branchPath(c.ID, c.Branch)+":retry", nil)
	if err != nil {
		return err
	}
	r, err := read[rest.RetryResult](response)
	if err != nil {
		return err
	}
	var outcome string
	var failure error
	switch {
	case r.Asked == 0:
		outcome = "has no failed call to retry"
	case r.Error != "":
		outcome, failure = "was retried, and failed again", &exitError{exitFailed, errors.New("the retry failed: " + quoteIfNeeded(r.Error))}
	case r.Answered == 0:
		outcome, failure = "is being retried", &exitError{exitUnknown, fmt.Errorf("the service has not responded yet: assent txn get %s", c.ID)}
	default:
		outcome = "was retried, and the service responded"
	}
	if err := show(&c.clientFlags, std.out, response, func(out io.Writer, r *rest.RetryResult) {
		fmt.Fprintf(out, "branch %s %s\n\n", quoteIfNeeded(c.Branch), outcome)
		if r.Transaction == nil {
			return
		}
		if r.Answered > 0 && failure == nil {
			markDelivered(r.Transaction, c.Branch)
		}
		transactionText(out, r.Transaction)
	}); err != nil {
		return err
	}
	return failure
}

// markDelivered shows a message as done after its retry has succeeded. The coordinator responds before it has
// logged the delivery, so its response may still describe the earlier failure.
func markDelivered(t *rest.Transaction, branch string) {
	for i := range t.Branches {
		if b := &t.Branches[i]; b.ID == branch && inOutbox(t, b) {
			b.State, b.LastError, b.FailingSince, b.RetryAt = wire.BranchDone, "", rest.Time{}, rest.Time{}
		}
	}
}
