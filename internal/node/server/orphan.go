package server

import (
	"context"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func checkOrphanBody(m *assentv1.CheckOrphanRequest) (*rest.CheckOrphanBody, error) {
	return &rest.CheckOrphanBody{
		DecidedBy: m.GetDecidedBy(), Identity: m.GetIdentity(), Probe: m.GetProbe(), XA: m.GetXa(),
		DeciderDigest: m.GetDeciderDigest(), DeciderCluster: m.GetDeciderCluster(),
	}, nil
}

func (s *Server) checkOrphan(ctx context.Context, p params, b *rest.CheckOrphanBody) (wire.OrphanCheck, error) {
	if b.DecidedBy != "" {
		if err := wire.CheckServiceName(b.DecidedBy); err != nil {
			return wire.OrphanCheck{}, err
		}
	}
	if err := checkJointFields(b); err != nil {
		return wire.OrphanCheck{}, err
	}
	return s.coordinator.CheckOrphan(ctx, wire.OrphanQuery{
		ID: p.id, DecidedBy: b.DecidedBy, Identity: b.Identity, Probe: b.Probe, XA: b.XA,
		DeciderDigest: b.DeciderDigest, DeciderCluster: b.DeciderCluster,
	})
}

// checkJointFields validates the fields that only the check of a joint commit has.
func checkJointFields(b *rest.CheckOrphanBody) error {
	const hint = "send the service and the identity of the deciding database"
	switch {
	case b.XA && !b.Probe:
		return reason.New(reason.InvalidField, "send xa only in a probe", "xa needs probe").About("xa")
	case b.DeciderDigest != "" || b.DeciderCluster != "":
		return checkDeciderDigest(b)
	case b.Identity == "" && !b.Probe:
		return nil
	case !joint.ValidIdentity(b.Identity):
		return reason.New(reason.InvalidField, hint, "identity is not 1 to %d lowercase hexadecimal digits", joint.MaxIdentityBytes).
			About("identity")
	case b.DecidedBy == "":
		return reason.New(reason.InvalidField, hint, "identity needs decided_by").About("decided_by")
	}
	return nil
}

func checkDeciderDigest(b *rest.CheckOrphanBody) error {
	const hint = "send only decider_digest and decider_cluster, as the XID has them"
	switch {
	case !joint.ValidDigest(b.DeciderDigest):
		return reason.New(reason.InvalidField, hint, "%.32q is not the digest of a database", b.DeciderDigest).About("decider_digest")
	case !joint.ValidCluster(b.DeciderCluster):
		return reason.New(reason.InvalidField, hint, "%.64q is not the id of a cluster", b.DeciderCluster).About("decider_cluster")
	case b.DecidedBy != "" || b.Identity != "" || b.Probe:
		return reason.New(reason.InvalidField, hint, "decider_digest excludes decided_by, identity and probe").About("decider_digest")
	}
	return nil
}

// CheckOrphan needs the roles of a rollback. Like that of an unknown id, it can only keep an id from committing later, and
// reveal a mark. The check of a joint commit does not consult the log, so an application may use it only for its own
// services. An agent needs it for any service that may decide one of its branches. A digest may stand for any service.
func (g *guard) CheckOrphan(ctx context.Context, q wire.OrphanQuery) (wire.OrphanCheck, error) {
	c, err := g.allow(ctx, "CheckOrphan")
	if err != nil {
		return wire.OrphanCheck{}, err
	}
	if q.IsJoint() && !c.Has(access.Register|access.Operate) && !c.Covers(access.Submit, q.DecidedBy) {
		return wire.OrphanCheck{}, g.outOfScope(c, access.Submit, "service", q.DecidedBy)
	}
	check, err := g.next.CheckOrphan(c.inContext(ctx, wire.Caller{Others: true}), q)
	if check.Service != "" && check.Error != "" && !c.Has(access.Operate) {
		check.Error = wire.Redact(check.Error) // the rest is another service's text
	}
	return check, err
}

func orphanCheckJSON(c *wire.OrphanCheck) *rest.OrphanCheck {
	return &rest.OrphanCheck{Ruling: string(c.Ruling), Explanation: c.Explanation(), Cause: string(c.Joint)}
}

func orphanCheckProto(c *wire.OrphanCheck) *assentv1.CheckOrphanResponse {
	return &assentv1.CheckOrphanResponse{Ruling: string(c.Ruling), Explanation: utf8Only(c.Explanation()), Cause: string(c.Joint)}
}
