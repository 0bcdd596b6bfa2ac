package agentlink

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/protocol/joint"
)

// JointXA is a MySQL database in which applications can prepare the branches of joint commits. Its listings cover all clusters,
// and fail on a replica.
type JointXA interface {
	// Allow stores the row without which the guard of an application rejects every branch. It can be repeated.
	Allow(ctx context.Context) error
	// Prepared lists the branches, and does not wait for a replica.
	Prepared(ctx context.Context) ([]joint.XID, error)
	// Confirmed lists the branches as joint.ListFunc requires.
	Confirmed(ctx context.Context) ([]joint.XID, error)
	// Finish commits a branch, or rolls it back. It succeeds if the branch has ended already.
	Finish(ctx context.Context, name joint.Name, commit bool) error
}

// ErrCannotRecover is an error of JointXA.
var ErrCannotRecover = errors.New("the agent's account may not list the branches of joint commits: " +
	"run GRANT XA_RECOVER_ADMIN ON *.* TO the account")
