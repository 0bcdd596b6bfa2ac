package main

import (
	"fmt"

	"github.com/assent-tx/assent/internal/node/driver"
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
