package server

import (
	"context"
	"net/http"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type instanceCoordinator interface {
	RenewInstance(ctx context.Context, at wire.InstanceRef) (time.Duration, error)
	RemoveInstance(ctx context.Context, at wire.InstanceRef) (wire.Service, error)
}

var instanceMethods = []method{
	{
		name: "RenewInstance", rule: needs(access.Register), verb: http.MethodPost, pattern: "/v1/services/{name}/instances/{instance}:renew",
		serve: bind(emptyBody, noFields[*assentv1.RenewInstanceRequest], (*Server).renewInstance, renewalJSON, renewalProto),
	},
	{
		name: "RemoveInstance", rule: needs(access.Register | access.Operate),
		verb: http.MethodDelete, pattern: "/v1/services/{name}/instances/{instance}",
		serve: bind(noBody, noFields[*assentv1.RemoveInstanceRequest], (*Server).removeInstance, serviceJSON, serviceProto),
	},
}

// checkInstance validates the name by which a request refers to an existing instance.
func checkInstance(name string) error {
	if name == wire.Nameless {
		return nil
	}
	return wire.CheckInstanceName(name)
}

func (s *Server) renewInstance(ctx context.Context, p params, _ none) (time.Duration, error) {
	return s.coordinator.RenewInstance(ctx, wire.InstanceRef{Service: p.service, Instance: p.instance})
}

// RenewInstance is not audited, because every instance calls it continually.
func (g *guard) RenewInstance(ctx context.Context, at wire.InstanceRef) (time.Duration, error) {
	c, err := g.allow(ctx, "RenewInstance", at.Service)
	if err != nil {
		return 0, err
	}
	return g.next.RenewInstance(c.own(ctx), at)
}

func renewalJSON(after *time.Duration) *rest.Renewal {
	return &rest.Renewal{RenewAfter: rest.DurationOf(*after)}
}

func renewalProto(after *time.Duration) *assentv1.RenewInstanceResponse {
	return &assentv1.RenewInstanceResponse{RenewAfter: durationpb.New(*after)}
}

func (s *Server) removeInstance(ctx context.Context, p params, _ none) (wire.Service, error) {
	return s.coordinator.RemoveInstance(ctx, wire.InstanceRef{Service: p.service, Instance: p.instance})
}

func (g *guard) RemoveInstance(ctx context.Context, at wire.InstanceRef) (wire.Service, error) {
	c, err := g.allow(ctx, "RemoveInstance", at.Service)
	if err != nil {
		return wire.Service{}, err
	}
	s, err := g.next.RemoveInstance(c.own(ctx), at)
	g.audit.action(c, at.Service+"/"+at.Instance, "", err)
	return c.redactedService(s), err
}

func instancesJSON(list []wire.Instance) (out []rest.Instance) {
	for _, v := range list {
		out = append(out, rest.Instance{
			Name: v.Name, Address: v.Address, UpdatedAt: rest.TimeOf(v.Updated),
			RenewedAt: rest.TimeOf(v.Renewed), Operations: v.Operations, Outdated: v.Outdated,
			Zone: v.Zone, StatementsDigest: v.StatementsDigest, FileError: v.FileError,
			Health: rest.InstanceHealth{FailingSince: rest.TimeOf(v.Health.FailingSince), LastError: v.Health.LastError},
		})
	}
	return out
}

func instancesProto(list []wire.Instance) (out []*assentv1.Instance) {
	for _, v := range list {
		out = append(out, &assentv1.Instance{
			Name: v.Name, Address: v.Address, UpdatedAt: timestamp(v.Updated),
			RenewedAt: timestamp(v.Renewed), Operations: v.Operations, Outdated: v.Outdated,
			Zone: v.Zone, StatementsDigest: utf8Only(v.StatementsDigest), FileError: utf8Only(v.FileError),
			Health: &assentv1.InstanceHealth{FailingSince: timestamp(v.Health.FailingSince), LastError: utf8Only(v.Health.LastError)},
		})
	}
	return out
}
