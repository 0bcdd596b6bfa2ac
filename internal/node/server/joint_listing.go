package server

import (
	"context"
	"net/http"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type jointListingCoordinator interface {
	ListJointBranches(ctx context.Context, digest string) (wire.JointListing, error)
}

// The verb is POST, because a listing from a cache would let an agent delete marks that are still needed.
var jointListingMethods = []method{{
	name: "ListJointBranches", rule: needs(access.Register | access.Operate), verb: http.MethodPost, pattern: "/v1/joint-branches:list",
	serve: bind(requiredBody, listJointBranchesBody, (*Server).listJointBranches, jointListingJSON, jointListingProto),
}}

func listJointBranchesBody(m *assentv1.ListJointBranchesRequest) (*rest.ListJointBranchesBody, error) {
	return &rest.ListJointBranchesBody{Database: m.GetDatabase()}, nil
}

func (s *Server) listJointBranches(ctx context.Context, _ params, b *rest.ListJointBranchesBody) (wire.JointListing, error) {
	if !joint.ValidDigest(b.Database) {
		return wire.JointListing{}, reason.InField(reason.New(reason.InvalidField,
			"use the 12 lowercase hex digits from the scope of a mark", "%.32q is not the digest of a database", b.Database), "database")
	}
	return s.coordinator.ListJointBranches(ctx, b.Database)
}

// ListJointBranches needs no access to the listed service, because the caller is the agent of another one. It reveals only ids.
func (g *guard) ListJointBranches(ctx context.Context, digest string) (wire.JointListing, error) {
	c, err := g.allow(ctx, "ListJointBranches")
	if err != nil {
		return wire.JointListing{}, err
	}
	listing, err := g.next.ListJointBranches(c.own(ctx), digest)
	if !c.operates() {
		listing.Error = wire.Redact(listing.Error)
	}
	return listing, err
}

func jointListingJSON(l *wire.JointListing) *rest.JointListing {
	return &rest.JointListing{Service: l.Service, Complete: l.Error == "", Transactions: l.Transactions, Error: l.Error}
}

func jointListingProto(l *wire.JointListing) *assentv1.ListJointBranchesResponse {
	return &assentv1.ListJointBranchesResponse{
		Service: l.Service, Complete: l.Error == "", Transactions: l.Transactions, Error: utf8Only(l.Error),
	}
}
