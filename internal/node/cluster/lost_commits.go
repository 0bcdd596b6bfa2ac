package cluster

import (
	"context"

	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

var (
	horizonCall       = driverCall("horizon", (*driver.Driver).HorizonAt)
	verifyServiceCall = driverCall("verify-service", (*driver.Driver).VerifyService)
	lostCommitsCall   = driverCall("lost-commits", (*driver.Driver).LostCommits)
	resolveLostCall   = driverCall("resolve-lost", (*driver.Driver).ResolveLostCommits).clientWrite()
)

// HorizonAt implements driver.Peers.
func (c *Cluster) HorizonAt(ctx context.Context, shard uint32) (lostcommits.Horizon, error) {
	return horizonCall.lookUpAt(ctx, c, shard, shard)
}

// VerifyService starts a search for commits that a service's database has acknowledged but no longer has.
func (c *Cluster) VerifyService(ctx context.Context, name string) (wire.LostCommits, error) {
	return verifyServiceCall.at(ctx, c, 0, name)
}

// LostCommits returns a page of a service's lost commits.
func (c *Cluster) LostCommits(ctx context.Context, q wire.LostCommitsQuery) (wire.LostCommits, error) {
	return lostCommitsCall.at(ctx, c, 0, q)
}

// ResolveLostCommits records that an operator has dealt with the commits that a service's database has lost.
func (c *Cluster) ResolveLostCommits(ctx context.Context, q wire.LostCommitsResolution) (wire.LostCommits, error) {
	return resolveLostCall.at(ctx, c, 0, q)
}
