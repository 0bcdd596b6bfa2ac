package driver

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/protocol/zone"
)

// RenewInstance reports that a named instance is alive, and returns when it should renew next. It fails with
// NOT_FOUND if the instance must register again.
func (d *Driver) RenewInstance(ctx context.Context, at wire.InstanceRef) (time.Duration, error) {
	token := shard.Token(d.tokens.Add(1))
	rep := d.runners[0].do(ctx, token, &shard.RenewInstance{Token: token, Service: at.Service, Instance: at.Instance},
		&shard.Cancel{Name: at.Service})
	return time.Duration(rep.RenewAfterUs) * time.Microsecond, asError(rep.Err)
}

// RemoveInstance removes an instance of a service. It fails with LAST_INSTANCE if there is no other.
func (d *Driver) RemoveInstance(ctx context.Context, at wire.InstanceRef) (wire.Service, error) {
	at.Instance = storedInstanceName(at.Instance)
	token := shard.Token(d.tokens.Add(1))
	rep := d.runners[0].do(ctx, token, &shard.RemoveInstance{Token: token, Service: at.Service, Instance: at.Instance},
		&shard.Cancel{Name: at.Service})
	return d.serviceResult(&rep)
}

// describeInstances adds a service's declarations and instances to out, without their renewals and health.
func describeInstances(out *wire.Service, v *txn.Service) {
	declared := decodeDeclarations(v.Operations)
	out.Operations = declared.Operations
	for i := range out.Actions {
		out.Actions[i].Declaration = declared.Actions[out.Actions[i].Name]
	}
	names := slices.Sorted(maps.Keys(declared.Operations))
	for _, instance := range v.Instances {
		shown := wire.Instance{
			Name:       cmp.Or(instance.Instance, wire.Nameless),
			Address:    instance.CommitURL,
			Updated:    unixMs(instance.UpdatedMs),
			Operations: names,
		}
		shown.Zone = instance.Zone
		if shown.Address == "" && len(instance.Actions) > 0 {
			shown.Address = instance.Actions[0].DoURL
		}
		shown.Outdated = !bytes.Equal(instance.Operations, v.Operations)
		if shown.Outdated {
			shown.Operations = slices.Sorted(maps.Keys(decodeDeclarations(instance.Operations).Operations))
		}
		out.Instances = append(out.Instances, shown)
	}
}

// instanceEndpoints returns how to reach each of a service's instances. It returns nil if the service's only instance
// registered without a name.
func (d *Driver) instanceEndpoints(v *txn.Service) (list []rm.Instance) {
	for _, instance := range v.Instances {
		own := *instance
		own.Generation, own.Capabilities, own.MaxInFlight, own.PrepareTimeoutMs, own.FinishTimeoutMs = v.Generation,
			v.Capabilities, v.MaxInFlight, v.PrepareTimeoutMs, v.FinishTimeoutMs
		name := cmp.Or(instance.Instance, wire.Nameless)
		list = append(list, rm.Instance{Name: name, Zone: zone.Key(instance.Zone), Endpoint: d.endpoint(&own)})
	}
	return list
}

// addInstanceHealth adds to each instance when it last renewed its registration, and whether this node's calls to it
// are failing. This node must lead shard 0, which receives the renewals.
func (d *Driver) addInstanceHealth(ctx context.Context, services []wire.Service) error {
	for batch := range slices.Chunk(services, perTurn) {
		if !slices.ContainsFunc(batch, func(s wire.Service) bool { return len(s.Instances) > 0 }) {
			continue
		}
		renewed := map[wire.InstanceRef]uint64{} // the time of each instance's latest renewal; filled in on the shard's loop
		var refs []wire.InstanceRef
		for i := range batch {
			for _, instance := range batch[i].Instances {
				refs = append(refs, wire.InstanceRef{Service: batch[i].Name, Instance: instance.Name})
			}
		}
		if err := d.lead(ctx, 0, func(sh *shard.Shard) {
			for _, at := range refs {
				renewed[at] = sh.InstanceRenewedMs(at.Service, at.Instance)
			}
		}); err != nil {
			return err
		}
		for i := range batch {
			d.addOperationsFiles(&batch[i])
			failures := d.instanceFailures(batch[i].Name)
			for j := range batch[i].Instances {
				instance := &batch[i].Instances[j]
				instance.Renewed = unixMs(renewed[wire.InstanceRef{Service: batch[i].Name, Instance: instance.Name}])
				instance.Health = failures[instance.Name]
				if e := d.registry.Load().find(batch[i].Name); e != nil && !instance.Health.FailingSince.IsZero() {
					instance.Irreplaceable = e.service.Irreplaceable(storedInstanceName(instance.Name))
				}
			}
		}
	}
	return nil
}
