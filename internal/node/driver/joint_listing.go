package driver

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Limits of the search for joint branches that precedes the removal of a service.
const (
	removalSearchTimeout = 2 * time.Second
	maxRemovalListings   = 64 // at a time
)

// ListJointBranches implements joint.ListFunc for an agent's clean-up. Any node may call it. An outdated registry is safe,
// because the digest and the call both name the database's identity.
func (d *Driver) ListJointBranches(ctx context.Context, digest string) (wire.JointListing, error) {
	service := d.registry.Load().withDigest(d.cluster, digest)
	if service == nil {
		return wire.JointListing{}, reason.New(reason.UnknownService, "start the agent of that database under its former name",
			"no registered service has the digest %s", digest)
	}
	listing := wire.JointListing{Service: service.Name}
	if d.Shard(0).Held { // the registry may still lead to the servers from which the backup was taken
		listing.Error = clusterPaused
		return listing, nil
	}
	branches, err := d.verifier.ListJointBranches(ctx, service)
	if err != nil {
		listing.Error = cmp.Or(rm.Printable(err.Error(), rm.MaxReasonBytes), "no response")
	}
	for _, b := range branches {
		listing.Transactions = append(listing.Transactions, b.ID)
	}
	slices.Sort(listing.Transactions)
	return listing, nil
}

// listsJointBranches reports whether an instance of a service may have prepared branches of joint commits to list. The flag
// JointXA cannot tell, because branches stay prepared after an agent has lost that flag.
func listsJointBranches(service *txn.Service) bool {
	check := checkAction(service)
	return check == localcommit.PostgreSQLCheck || check == localcommit.MySQLCheck
}

// refuseIfJointBranchNeeds rejects the removal of a service that holds or decides a prepared branch of a joint commit,
// because recovery needs both agents.
//
// A database that does not respond is skipped, or else a lost database could never be removed. That is safe: the branch stays
// prepared, its mark stays too, and recovery continues when the service registers again.
func (d *Driver) refuseIfJointBranchNeeds(ctx context.Context, name string) error {
	registry := d.registry.Load()
	removed := registry.find(name)
	if removed == nil || checkAction(removed.service) == "" || d.Shard(0).Held {
		return nil
	}
	database := joint.Database{Cluster: d.cluster, Service: name, Identity: removed.service.Identity}
	needsIt := func(b joint.Name) bool { return b.Branch == database.Digest() || b.IsDecidedBy(database) }
	ctx, cancel := context.WithTimeout(ctx, removalSearchTimeout)
	defer cancel()
	searches, ctx := errgroup.WithContext(ctx)
	searches.SetLimit(maxRemovalListings)
	for holder, e := range registry.byName.Scan {
		if !listsJointBranches(e.service) {
			continue
		}
		searches.Go(func() error {
			branches, err := d.verifier.ListJointBranches(ctx, e.service)
			if errors.Is(err, lostcommits.ErrJointDenied) {
				return reason.New(reason.StillNeeded,
					"grant the privilege again; if no application makes joint commits in that database, run this there instead: "+joint.DisallowXA,
					"service %q may be needed to end joint commits at %q, which cannot be listed: %v", name, holder, err)
			}
			at := slices.IndexFunc(branches, needsIt)
			if at < 0 {
				return nil
			}
			return reason.New(reason.StillNeeded,
				"stop the applications that use it, and let the agents end their branches; if one stays, follow assent status",
				"service %q is needed to end joint commit %s, which is prepared at %q", name, branches[at].ID, holder)
		})
	}
	return searches.Wait()
}
