package driver

import (
	"context"
	"errors"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// checkJoint runs the check of a joint commit. A yes or a no needs no leader, and is safe even if this node's registry is
// stale: the agent verifies the identity again, in its database.
func (d *Driver) checkJoint(ctx context.Context, id txnid.ID, q wire.OrphanQuery) wire.OrphanCheck {
	if q.DeciderDigest != "" {
		decider := d.registry.Load().withDigest(q.DeciderCluster, q.DeciderDigest)
		if decider == nil { // the branch only waits, so a stale registry does no harm
			return wire.OrphanCheck{Ruling: localcommit.MustWait, Joint: joint.Unregistered, Service: "the digest " + q.DeciderDigest}
		}
		q.DecidedBy, q.Identity = decider.Name, decider.Identity
	}
	cause, err := d.jointCause(ctx, id, q)
	check := wire.OrphanCheck{Ruling: cause.Ruling(q.Probe), Joint: cause, Service: q.DecidedBy}
	if err != nil {
		check.Error = rm.Printable(err.Error(), rm.MaxReasonBytes)
	}
	return check
}

// jointCause returns an error only with joint.Silent.
func (d *Driver) jointCause(ctx context.Context, id txnid.ID, q wire.OrphanQuery) (joint.Cause, error) {
	if d.Shard(0).Held { // the databases may be in the middle of a restore too
		return joint.Silent, errors.New(clusterPaused)
	}
	// A rejected probe stops an application's joint commits, so the leader must confirm an obstacle in the registry.
	var decider *txn.Service
	var obstacle joint.Cause
	_, refused := d.withRegistry(ctx, func() []string { return []string{q.DecidedBy} }, func(reg *registry) (wire.Transaction, *reason.Error) {
		if decider, obstacle = reg.jointDecider(q); decider == nil {
			return wire.Transaction{}, unknownError(q.DecidedBy)
		}
		return wire.Transaction{}, nil
	})
	switch {
	case refused != nil && refused.Code == reason.UnknownService:
		return obstacle, nil
	case refused != nil:
		return joint.Silent, refused
	}
	switch found, err := d.checkAt(ctx, decider, id, localcommit.Request{Joint: true, Probe: q.Probe}); found {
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

// jointDecider returns the service that can run a check, or else why there is none.
func (reg *registry) jointDecider(q wire.OrphanQuery) (*txn.Service, joint.Cause) {
	switch e := reg.find(q.DecidedBy); {
	case e == nil || checkAction(e.service) == "":
		return nil, joint.Unregistered
	case e.service.Identity != q.Identity:
		return nil, joint.Replaced
	case q.Probe && !e.service.JointCommits: // a branch that exists already may get its result from an older agent
		return nil, joint.Unsupported
	case q.XA && !e.service.JointXA:
		return nil, joint.Unsupported
	default:
		return e.service, ""
	}
}

// withDigest returns the service whose database has a digest in a cluster. It returns nil unless there is exactly one.
func (reg *registry) withDigest(cluster, digest string) (found *txn.Service) {
	for name, e := range reg.byName.Scan {
		if (joint.Database{Cluster: cluster, Service: name, Identity: e.service.Identity}).Digest() != digest {
			continue
		}
		if found != nil {
			return nil
		}
		found = e.service
	}
	return found
}
