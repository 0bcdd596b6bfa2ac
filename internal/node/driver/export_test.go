package driver

import (
	"context"
	"errors"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
)

// KeyedStep lets tests find two step keys that hash to the same step number.
var KeyedStep = keyedStep

// WaitReady returns when every shard leads.
func (d *Driver) WaitReady(ctx context.Context) error {
	for !d.Health().Ready {
		select {
		case <-time.After(time.Millisecond):
		case <-ctx.Done():
			return errors.Join(ctx.Err(), errors.New(d.Health().Message))
		}
	}
	return nil
}

// LoseRegistry empties this node's copy of the registry, as if the log had not arrived yet.
// The returned function restores the named services.
func (d *Driver) LoseRegistry() (arrive func(names ...string)) {
	whole := d.registry.Load()
	d.registry.Store(&registry{})
	return func(names ...string) {
		next := &registry{byName: *d.registry.Load().byName.Copy()}
		for _, name := range names {
			next.byName.Set(name, whole.find(name))
		}
		d.registry.Store(next)
	}
}

// KeepRegistry saves this node's copy of the registry. putBack reverts to that copy, and
// arrive restores the later changes.
func (d *Driver) KeepRegistry() (putBack func() (arrive func())) {
	kept := d.registry.Load()
	return func() func() {
		newer := d.registry.Swap(kept)
		return func() { d.registry.Store(newer) }
	}
}

// StepDown makes the only shard step down and lead again, as after a failed append.
func (d *Driver) StepDown(ctx context.Context) error {
	r := d.home(NewID())
	return r.run(ctx, func(*shard.Shard) { r.proposalFailed(errors.New("the test steps down")) })
}

// DescribeHome prints the home shard of a valid id. It returns nothing if ctx ends first.
func (d *Driver) DescribeHome(ctx context.Context, id string) (text string) {
	parsed, _ := parseID(id)
	_ = d.home(parsed).run(ctx, func(sh *shard.Shard) { text = sh.String() })
	return text
}

// LevelOf returns the level of a shard's log.
func (d *Driver) LevelOf(at uint32) (level uint32) {
	_ = d.runners[at].runAlways(context.Background(), func(sh *shard.Shard) { level = sh.State().Level() })
	return level
}

// SetVerifiedRun records the run of a service's database server, as a search for lost commits does.
func (d *Driver) SetVerifiedRun(ctx context.Context, service, run string) error {
	generation := d.registry.Load().find(service).service.Generation
	return verifierHost{d}.Record(ctx, &txn.Compared{Service: service, Generation: generation, Run: run})
}
