package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file chooses the exit code of a command that runs a transaction. After exitFailed or exitRefused a script submits the
// work again, so work that may have committed must never get those.

// outcomeError returns the error for an abort, or else for printErr, the failure to print the transaction.
func outcomeError(t *rest.Transaction, printErr error) error {
	if t.Abort == nil && t.State != wire.TxnAborting && t.State != wire.TxnAborted {
		if printErr == nil {
			return nil
		}
		return &exitError{exitUnknown, fmt.Errorf("transaction %s is %s: %w", quoteIfNeeded(t.ID), quoteIfNeeded(string(t.State)), printErr)}
	}
	text := "the transaction aborted"
	if t.Abort != nil {
		text += ": " + abortText(t.Abort)
	}
	if t.Hazard || t.Restored {
		text += "\n  some of its work may be in effect, because of a hazard or a restore"
		return adviseLookup(&exitError{exitUnknown, errors.New(text)}, t.ID)
	}
	return &exitError{exitFailed, errors.New(text)}
}

// unknownIfExpired corrects the exit code of ID_EXPIRED. If the ID may have been used before, its transaction may have
// committed, and been forgotten since.
func unknownIfExpired(err error, maybeUsed bool) error {
	if r, ok := errors.AsType[*rejection](err); ok && maybeUsed && r.Reason == string(reason.IDExpired) {
		return &exitError{exitUnknown, err}
	}
	return err
}

// unknownIfAccepted corrects the exit code of a submission that is too large, but that an earlier run has sent to a node with
// a higher limit. A node checks the size before it recognizes a retry.
func unknownIfAccepted(ctx context.Context, c *client, b *rest.SubmitBody, err error) error {
	if r, ok := errors.AsType[*rejection](err); !ok || r.Reason != string(reason.RequestTooLarge) {
		return err
	}
	path := transactionPath(*b.ID)
	if b.IdempotencyKey != nil {
		path = "/v1/transactions:outcome?idempotency_key=" + url.QueryEscape(*b.IdempotencyKey)
	}
	response, _ := c.do(ctx, http.MethodGet, path, nil) // without a response, the rejection is all that is known
	if found, _ := read[struct {
		State string `json:"state"`
	}](response); found != nil && !slices.Contains([]string{"no_record", "aborting", "aborted"}, found.State) {
		return &exitError{exitUnknown, fmt.Errorf("%w\n  an earlier request for this work was accepted", err)}
	}
	return err
}

// adviseLookup says how to find out an unknown outcome. It returns any other error unchanged.
func adviseLookup(err error, id string) error { return adviseCommand(err, "get "+shellWord(id)) }

func adviseCommand(err error, command string) error {
	if exit, ok := errors.AsType[*exitError](err); !ok || exit.code != exitUnknown {
		return err
	}
	return &exitError{exitUnknown, fmt.Errorf("%w\n  before you repeat the work, check its outcome: assent txn %s", err, command)}
}
