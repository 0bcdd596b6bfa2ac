package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// idempotencyFlag is the flag of the commands that begin a transaction. It is a pointer, so that an empty shell
// variable is an error rather than a request without a key.
type idempotencyFlag struct {
	IdempotencyKey *string `placeholder:"KEY" help:"Name of the work, such as order/4711. Of your transactions with this key, at most one commits."`
}

// idempotencyKey returns the key of the flag, or else that of a request file. Either may be nil.
func (f *idempotencyFlag) idempotencyKey(fromFile *string) (*string, error) {
	if f.IdempotencyKey == nil {
		return fromFile, nil
	}
	if err := wire.CheckIdempotencyKey(*f.IdempotencyKey); err != nil {
		return nil, fmt.Errorf("--idempotency-key: %w", err)
	}
	return f.IdempotencyKey, nil
}

// newIDFor generates the ID of a transaction with an optional idempotency key.
func newIDFor(key *string) txnid.ID {
	if key == nil {
		return driver.NewID()
	}
	return driver.NewID().ForKey(*key)
}

// adviseRetry adds the safe way to retry to the error of a command that begins the transaction id, if the outcome is
// unknown. It returns any other error unchanged.
func adviseRetry(err error, id string, key *string, generatedID bool) error {
	if exit, ok := errors.AsType[*exitError](err); !ok || exit.code != exitUnknown {
		return err
	}
	if r, ok := errors.AsType[*rejection](err); ok && r.Untaken() && !r.retryable() && !r.concernsCaller() { // a retry would fail too
		if key != nil { // an earlier run may have committed the work under another ID
			return adviseCommand(err, "list --idempotency-key "+shellWord(*key))
		}
		return adviseLookup(err, id)
	}
	if key != nil {
		return &exitError{exitUnknown, fmt.Errorf(
			"%w\n  transaction %s may or may not have been accepted; run the same command again: its idempotency key makes that safe", err, id)}
	}
	advice := "the transaction may or may not have been accepted; retry it safely with --id " + id
	if !generatedID {
		return &exitError{exitUnknown, fmt.Errorf("%w\n  %s", err, advice)}
	}
	text := err.Error()
	// The coordinator saw a request with an id, and advises a plain retry. But this command would generate another id.
	if r, ok := errors.AsType[*rejection](err); ok && r.Reason == string(reason.OutcomeUnknown) && r.Hint != "" {
		text = strings.Replace(text, "\n  "+r.Hint, "", 1)
	}
	return &exitError{exitUnknown, fmt.Errorf("%s\n  %s; without that flag, it can run twice", text, advice)}
}
