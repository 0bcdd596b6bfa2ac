package backend

import (
	"context"
	"fmt"

	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Native is the common part of the drivers that hold branches as the database's own prepared transactions.
type Native struct{ b *Backend }

// maxPrepareAttempts bounds the attempts within one call if the conflict may be with a prepared transaction.
const maxPrepareAttempts = 5

// NewNative returns the Native for b. It also limits b's work to maxPrepareAttempts attempts.
func NewNative(b *Backend) Native {
	b.Working.MaxAttempts = maxPrepareAttempts
	return Native{b}
}

func (Native) HidesRow(c *Call) bool { return !c.Reserves }

func (n Native) Bind(ctx context.Context, cluster, transaction string) error {
	if !protocol.ValidID(transaction) { // the id will be embedded in a statement
		return fmt.Errorf("%q is not a transaction id", protocol.Clip(transaction, 64))
	}
	return n.b.bind(ctx, cluster)
}
