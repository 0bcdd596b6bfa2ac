package driver

import (
	"cmp"
	"context"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// This file summarizes all services for the findings, the problems that assent status reports. Thousands of
// registrations are too large to fetch every second. So a node reads them from its own copy of the registry, and
// fetches only the health and transaction counts from the shards' leaders.

// FailingInstances returns the instances to which this node's calls fail. This node must lead shard 0.
func (d *Driver) FailingInstances() (wire.FailingInstances, error) {
	if err := d.leads(0); err != nil {
		return wire.FailingInstances{}, err
	}
	reg := d.registry.Load()
	failing := wire.FailingInstances{RegistryIndex: reg.index, ByService: map[string]map[string]wire.InstanceHealth{}}
	for service := range reg.byName.Scan {
		if failures := d.instanceFailures(service); len(failures) > 0 {
			failing.ByService[service] = failures
		}
	}
	return failing, nil
}

// instanceFailures returns the failures of this node's calls to a service, by instance.
func (d *Driver) instanceFailures(service string) map[string]wire.InstanceHealth {
	calls, ok := d.caller.(interface {
		Failures(service string) map[string]wire.InstanceHealth
	})
	if !ok {
		return nil
	}
	return calls.Failures(service)
}

// forgetProbes discards the results of this node's probes of instances. It runs when the node starts or stops leading
// shard 0, since only that shard's leader keeps the results current.
func (d *Driver) forgetProbes() {
	if calls, ok := d.caller.(interface{ ForgetProbes() }); ok {
		calls.ForgetProbes()
	}
}

// ServiceSummaries is like l.Services, but may leave declarations encoded, and omit the addresses, renewals and
// operations of instances. failing comes from the leader of shard 0.
func (d *Driver) ServiceSummaries(ctx context.Context, l Lists, failing wire.FailingInstances) ([]wire.Service, error) {
	caughtUp := func(reg *registry) bool { return max(reg.index, d.Shard(0).Applied) >= failing.RegistryIndex }
	if !d.awaitRegistry(ctx, caughtUp) {
		return l.Services(ctx)
	}
	reg := d.registry.Load()
	list := make([]wire.Service, 0, reg.byName.Len())
	for name, e := range reg.byName.Scan {
		list = append(list, summarize(e.service, failing.ByService[name]))
	}
	return l.withHealth(ctx, list)
}

func summarize(v *txn.Service, failing map[string]wire.InstanceHealth) wire.Service {
	out := describeSettings(v)
	out.EncodedDeclarations = v.Operations
	out.Instances = make([]wire.Instance, len(v.Instances))
	for i, instance := range v.Instances {
		name := cmp.Or(instance.Instance, wire.Nameless)
		health := failing[name]
		out.Instances[i] = wire.Instance{
			Name: name, Updated: unixMs(instance.UpdatedMs), Health: health, Zone: instance.Zone,
			Irreplaceable: !health.FailingSince.IsZero() && v.Irreplaceable(instance.Instance),
		}
	}
	return out
}
