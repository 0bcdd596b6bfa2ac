package participant

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/participant/internal/registry"
)

// registerCompatible registers with as many of the optional fields as the coordinator accepts, dropping the newest
// first. If dropping fields leaves only what is registered already, it returns an error instead of registering that
// again.
func (r *Registration) registerCompatible(
	ctx context.Context, nodes *discovery.Nodes, service string, now registry.State,
) (registry.Acceptance, error) {
	accepted, err := r.registerOnce(ctx, nodes, service)
	tooNew := func() bool { return registry.IsTooNew(err) }
	if plain, differs := r.withoutInstanceTraits(); differs && tooNew() {
		accepted, err = plain.registerCompatible(ctx, nodes, service, now)
		accepted.Plain = true
		return accepted, err
	}
	if older, losses := r.withoutCommuteAndBroker(); len(losses) > 0 && (tooNew() || registry.RejectsModeOrType(err)) {
		if accepted, err = older.registerCompatible(ctx, nodes, service, now); err == nil && !now.Registered {
			nodes.Logger().WarnContext(ctx, "assent: until all nodes of the cluster are upgraded, the service is registered "+
				strings.Join(losses, "; "), "service", service)
		}
		accepted.Older = true
		return accepted, err
	}
	if !tooNew() {
		return accepted, err
	}
	older := r.withoutVoteAndBatch()
	lacks := older.HTTP != r.HTTP
	if lacks {
		accepted, err = older.registerOnce(ctx, nodes, service)
	}
	if r.HTTP.Vote != "" && !now.Registered && (err == nil || tooNew()) {
		nodes.Logger().InfoContext(ctx,
			"assent: until all nodes of the cluster are upgraded, the service is registered without own branches", "service", service)
	}
	accepted.Older = lacks
	if !tooNew() {
		return accepted, err
	}
	reduced, losses := r.withoutInstancesAndDeclarations()
	if len(losses) > 0 && (!now.Registered || !now.Identified || now.Unswept) {
		_, err = reduced.registerOnce(ctx, nodes, service)
	}
	if tooNew() && reduced.HTTP.InDoubt != "" && (!now.Registered || !now.Identified) {
		reduced.HTTP.InDoubt = ""
		_, err = reduced.registerOnce(ctx, nodes, service)
	}
	if registry.IsRejected(err, discovery.ReasonUnknownField) && reduced.Identity != "" && !now.Registered {
		reduced.Identity = ""
		_, err = reduced.registerOnce(ctx, nodes, service)
	}
	if err == nil && len(losses) > 0 && !now.Registered {
		nodes.Logger().WarnContext(ctx, "assent: until all nodes of the cluster are upgraded, the service is registered "+
			strings.Join(losses, "; "), "service", service)
	}
	return registry.Acceptance{Reduced: len(losses) > 0, Older: lacks}, err
}

// addMissing tries to add the fields that an accepted registration lacks. It never drops a field that is
// already registered.
func (r *Registration) addMissing(
	ctx context.Context, nodes *discovery.Nodes, service string, has registry.Acceptance,
) (registry.Acceptance, error) {
	accepted, err := r.registerOnce(ctx, nodes, service)
	if plain, differs := r.withoutInstanceTraits(); differs && has.Older && registry.IsTooNew(err) {
		accepted, err = plain.registerOnce(ctx, nodes, service)
		accepted.Plain = true
	}
	return accepted, err
}

// withoutInstanceTraits returns a copy without the fields that a cluster below log level 13 rejects. The service then
// works as it did before those fields existed.
func (r *Registration) withoutInstanceTraits() (plain Registration, differs bool) {
	plain = *r
	plain.Zone, plain.OwnWatermark = "", false
	if r.hasOnlyActions() {
		plain.HTTP.InDoubt = ""
	}
	return plain, r.Zone != "" || r.OwnWatermark || plain.HTTP != r.HTTP
}

// withoutCommuteAndBroker returns a copy that a cluster below log level 11 accepts, and describes what the service
// loses by that. The copy is safe, because an exclusive lock is stronger than a commute lock, and no lock depends on an
// optional parameter.
func (r *Registration) withoutCommuteAndBroker() (older Registration, losses []string) {
	older = *r
	older.Operations = maps.Clone(r.Operations)
	commutes, optional := false, false
	for name, d := range r.Operations { // in any order: the result is a map
		d.Locks, d.Params = slices.Clone(d.Locks), maps.Clone(d.Params)
		for i := range d.Locks {
			if d.Locks[i].Mode == "commute" {
				d.Locks[i].Mode, commutes = "", true
			}
		}
		maps.DeleteFunc(d.Params, func(_, kind string) bool { return strings.HasSuffix(kind, "?") })
		older.Operations[name], optional = d, optional || len(d.Params) < len(r.Operations[name].Params)
	}
	if commutes {
		losses = append(losses, "with exclusive locks, because commute needs an upgrade")
	}
	if optional {
		losses = append(losses, "without its optional parameters, so calls may reach an instance that lacks them")
	}
	if r.Broker != "" {
		older.Broker = ""
		losses = append(losses, "without its broker's id, so an agent for another broker is not rejected")
	}
	return older, losses
}

// withoutVoteAndBatch returns a copy without the fields that a cluster below log level 10 rejects.
func (r *Registration) withoutVoteAndBatch() Registration {
	older := *r
	older.HTTP.Vote, older.HTTP.Batch = "", ""
	return older
}

// withoutInstancesAndDeclarations returns a copy without the fields that a cluster below log level 9 rejects, and describes
// what the service loses by that. It is safe to omit them all.
func (r *Registration) withoutInstancesAndDeclarations() (reduced Registration, losses []string) {
	reduced = r.withoutVoteAndBatch()
	reduced.Instance, reduced.Exclusive, reduced.Operations, reduced.Actions = "", false, nil, maps.Clone(r.Actions)
	validates, declares := false, len(r.Operations) > 0
	for name, a := range r.Actions { // in any order: the result is a map
		validates, declares = validates || a.Validate != "", declares || len(a.Params)+len(a.Locks) > 0
		a.Validate, a.Params, a.Locks = "", nil, nil
		reduced.Actions[name] = a
	}
	// A cluster below level 9 does not support decided_by, so it needs no check. The oldest clusters even
	// reject every action.
	maps.DeleteFunc(reduced.Actions, func(name string, _ ActionEndpoints) bool { return localcommit.IsCheck(name) })
	if len(reduced.Actions) < len(r.Actions) {
		losses = append(losses, "without local commits")
	}
	if r.Instance != "" || r.Exclusive {
		losses = append(losses, "without instances, so only the process that registered last gets calls")
	}
	if declares {
		losses = append(losses, "without declared operations, so no lock keys are derived and only the keys that clients name are locked")
	}
	if validates {
		losses = append(losses, "without validation, so an invalid payload does not abort its transaction")
	}
	return reduced, losses
}
