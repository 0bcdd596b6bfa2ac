package driver

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// checkJoint runs the check of a joint commit. It reads only the registry, so it needs no leader. The registry of this node
// may be stale, which can only delay a result: the agent verifies the identity again, in its database.
func (d *Driver) checkJoint(ctx context.Context, id txnid.ID, q wire.OrphanQuery) wire.OrphanCheck {
	cause, err := d.jointCause(ctx, id, q)
	check := wire.OrphanCheck{Ruling: cause.Ruling(q.Probe), Joint: cause, Service: q.DecidedBy}
	if err != nil {
		check.Error = rm.Printable(err.Error(), rm.MaxReasonBytes)
	}
	return check
}

// jointCause returns an error only with joint.Silent.
func (d *Driver) jointCause(ctx context.Context, id txnid.ID, q wire.OrphanQuery) (joint.Cause, error) {
	e := d.registry.Load().find(q.DecidedBy)
	switch {
	case d.Shard(0).Held: // the databases may be in the middle of a restore too
		return joint.Silent, errors.New(clusterPaused)
	case e == nil || checkAction(e.service) == "":
		return joint.Unregistered, nil
	case e.service.Identity != q.Identity:
		return joint.Replaced, nil
	case q.Probe && !e.service.JointCommits: // a branch that exists already may get its result from an older agent
		return joint.Unsupported, nil
	}
	switch found, err := d.checkAt(ctx, e.service, id, localcommit.Request{Joint: true, Probe: q.Probe}); found {
	case localcommit.Committed:
		return joint.Marked, nil
	case localcommit.RolledBack:
		return joint.Unmarked, nil
	case localcommit.Open:
		return joint.Open, nil
	case localcommit.Forgotten:
		return joint.Unsupported, nil
	default:
		return joint.Silent, err
	}
}
