package server

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func (*fake) ListJointBranches(context.Context, string) (wire.JointListing, error) {
	return wire.JointListing{Service: "ledger-b"}, nil
}

func (r *recorder) ListJointBranches(_ context.Context, digest string) (wire.JointListing, error) {
	listing := wire.JointListing{Service: "ledger-db", Transactions: []string{"019aa1b2-c3d4-7e5f-8a6b-0123456789ab"}}
	if digest == "000000000000" {
		listing = wire.JointListing{Service: "ledger-db", Error: "status 503"}
	}
	return listing, r.record("ListJointBranches", digest)
}
