package redis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/participant"
)

const (
	forgetBatch   = 500 // records per script, which blocks the server while it runs
	forgetTimeout = 10 * time.Second
)

// InitIdentity implements participant.FenceStore.
func (d *database) InitIdentity(ctx context.Context, proposed string) (string, error) {
	identity, err := identityScript.Run(ctx, d.client, []string{d.metaKey()}, proposed).Text()
	if code, _ := serverError(err); code == "WRONGTYPE" {
		return "", fmt.Errorf("the key %s belongs to another application: choose another --prefix", d.metaKey())
	}
	return identity, err
}

// BindCluster implements the optional method of participant.FenceStore.
func (d *database) BindCluster(ctx context.Context, cluster string) (string, error) {
	return d.run(ctx, bindScript, scriptCall{}, cluster).Text()
}

// RaiseIncarnation implements participant.FenceStore.
func (d *database) RaiseIncarnation(ctx context.Context, cluster, incarnation string) (string, error) {
	return d.run(ctx, incarnationScript, scriptCall{}, cluster, incarnation).Text()
}

// Forget implements participant.FenceStore.
func (d *database) Forget(ctx context.Context, shard participant.Shard, below string) error {
	return d.ForgetOnRun(ctx, shard, below, "")
}

// ForgetOnRun is like Forget, but returns evidence.ErrUnverified and deletes nothing unless run is empty or is the
// server's current run.
func (d *database) ForgetOnRun(ctx context.Context, shard participant.Shard, below, run string) error {
	for {
		batchCtx, cancel := context.WithTimeout(ctx, forgetTimeout)
		deleted, err := d.run(batchCtx, forgetScript, scriptCall{Scope: d.scope(shard)}, below, forgetBatch, run).Int()
		cancel()
		if err != nil || deleted < forgetBatch {
			return err
		}
	}
}

// Cluster implements agent.Binder.
func (d *database) Cluster(ctx context.Context) (string, error) {
	return d.run(ctx, clusterScript, scriptCall{}).Text()
}

// Rebind implements agent.Binder.
func (d *database) Rebind(ctx context.Context, from, to string) error {
	rebound, err := d.run(ctx, rebindScript, scriptCall{}, from, to).Bool()
	switch {
	case err != nil:
		return fmt.Errorf("bind the database: %w", err)
	case !rebound:
		return errors.New("the database was rebound, or a branch was prepared, concurrently: check again")
	}
	return nil
}
