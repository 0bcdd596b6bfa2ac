package participant

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"
)

// FenceStore is the durable state behind a Fence. It belongs with the resource's data, so that it is
// shared by all processes and restored with that data. Each method must be atomic, and durable when it
// returns.
//
// A store that holds prepared branches should also have the method
//
//	BindCluster(ctx context.Context, cluster string) (stored string, err error)
//
// which stores cluster unless one is stored already, and returns the stored one. The Fence then rejects
// the calls of every other cluster.
type FenceStore interface {
	// InitIdentity stores proposed unless an identity is stored already, and returns the stored one.
	InitIdentity(ctx context.Context, proposed string) (stored string, err error)
	// RaiseIncarnation stores the cluster's incarnation if it is greater, as text, than the stored one,
	// and returns the greater of the two.
	RaiseIncarnation(ctx context.Context, cluster, incarnation string) (highest string, err error)
	// Forget stores below as the shard's watermark if it is greater than the stored one. Only then does
	// it delete the records of the shard's ended branches whose transaction id is less than below. It is
	// called in the background, one call at a time, and is retried after an error.
	Forget(ctx context.Context, shard Shard, below string) error
}

// FenceConfig configures a Fence. Zero values select the defaults.
type FenceConfig struct {
	ForgetInterval time.Duration // minimum time between rounds of calls to Forget; default: 1s
	Logger         *slog.Logger  // default: slog.Default()
}

// Fence rejects calls that must not reach a resource's data, and has the records of forgotten
// transactions deleted. It applies the rules of Participant to a Resource or ActionResource that stores
// its outcomes elsewhere. It is safe for concurrent use.
type Fence struct {
	store        FenceStore
	identity     string
	binding      clusterBinding
	incarnations incarnations
	forget       forgetter
}

// NewFence reads the identity of the store's data, creating it if necessary. Call Close to stop the
// Fence's background work.
func NewFence(ctx context.Context, store FenceStore, cfg FenceConfig) (*Fence, error) {
	identity, err := initIdentity(ctx, store.InitIdentity)
	if err != nil {
		return nil, err
	}
	if cfg.ForgetInterval <= 0 {
		cfg.ForgetInterval = time.Second
	}
	f := &Fence{store: store, identity: identity}
	f.forget.startWith(cmp.Or(cfg.Logger, slog.Default()), cfg.ForgetInterval, func(ctx context.Context, h home, _, below string) error {
		return store.Forget(ctx, Shard{Index: h.shard, Count: h.shards}, below)
	})
	return f, nil
}

// Identity returns the identity of the data, for Registration.Identity.
func (f *Fence) Identity() string { return f.identity }

// CheckIdentity returns an error that wraps ErrIdentity if the call is intended for other data. It is
// the only check that a call needs if it writes nothing.
func (f *Fence) CheckIdentity(c *Call) error { return matchIdentity(c, f.identity) }

// Check must precede every call that writes. It rejects a call that is intended for other data
// (ErrIdentity), comes from another cluster (ErrCluster), or comes from a coordinator that a restore has
// replaced (ErrStale). It notes the watermark of a call that it accepts.
func (f *Fence) Check(ctx context.Context, c *Call) error {
	if err := f.CheckIdentity(c); err != nil {
		return err
	}
	if store, ok := f.store.(interface {
		BindCluster(ctx context.Context, cluster string) (string, error)
	}); ok {
		if err := f.binding.check(ctx, c, store.BindCluster); err != nil {
			return err
		}
	}
	if err := f.incarnations.check(ctx, c, f.store.RaiseIncarnation); err != nil {
		return err
	}
	f.forget.observe(c) // last, because the watermark of a rejected caller does not apply here
	return nil
}

// Forgotten reports whether the call's transaction is below a watermark that this process has seen. If
// the branch has no record, it must then not be executed, because its record may have been deleted.
//
// Another process may have seen a higher watermark. A resource that finds no record must therefore also
// compare the transaction with the stored watermark, after it has looked for the record.
func (f *Fence) Forgotten(c *Call) bool { return f.forget.covers(c) }

// Close stops the background work and waits for it.
func (f *Fence) Close() { f.forget.close() }

// ErrForgotten is the error for a call of an action whose transaction is below the watermark: it is no
// longer known whether the action ran. It wraps ErrStale.
var ErrForgotten = fmt.Errorf("%w: %s", ErrStale, forgottenReason)

// Shard is one of a coordinator's shards. Each has its own watermark.
type Shard struct{ Index, Count uint32 }

// HomeShard returns the shard that coordinates the call's transaction. Its Count is 0 if the call does
// not specify it.
func (c *Call) HomeShard() Shard { return Shard{Index: c.Shard, Count: c.Shards} }

// Contains reports whether s is the home shard of the transaction with the given id.
func (s Shard) Contains(transaction string) bool {
	return s.Count > 0 && validID(transaction) && randA(transaction)%s.Count == s.Index
}

// A service's name does not identify the data behind it, so the data includes a random identity,
// generated once. The coordinator rejects a registration of the same name with another identity. Its
// calls also carry the expected identity, because an address may be reassigned. A restored database or
// a promoted standby keeps the identity of the data that it holds.

const (
	identityBytes    = 16
	maxIdentityBytes = 64 // for identities generated by other implementations
)

// initIdentity returns the stored identity, creating it if necessary. If several processes race, the
// first one wins.
func initIdentity(ctx context.Context, store func(ctx context.Context, proposed string) (string, error)) (string, error) {
	random := make([]byte, identityBytes)
	_, _ = rand.Read(random) // never fails
	identity, err := store(ctx, hex.EncodeToString(random))
	if err == nil && identity == "" {
		err = errors.New("it is empty")
	}
	if err != nil {
		return "", fmt.Errorf("read the identity of the database: %w", err)
	}
	return identity, nil
}

// matchIdentity rejects a call that is intended for other data.
func matchIdentity(c *Call, identity string) error {
	if c.Identity == "" || c.Identity == identity {
		return nil
	}
	return fmt.Errorf("%w: it is meant for %s, but this is %s", ErrIdentity, c.Identity, identity)
}

// clusterBinding binds data to the first cluster that calls, because only that cluster can decide the
// branches that it prepared. It caches the stored binding.
type clusterBinding struct{ cluster atomic.Pointer[string] }

// known reports, without querying the store, whether the call comes from the bound cluster.
func (b *clusterBinding) known(c *Call) bool {
	bound := b.cluster.Load()
	return bound != nil && c.Cluster == *bound
}

// check rejects a call from another cluster. bind stores a cluster unless one is stored already, and
// returns the stored one.
func (b *clusterBinding) check(ctx context.Context, c *Call, bind func(ctx context.Context, cluster string) (string, error)) error {
	switch {
	case !validCluster(c.Cluster):
		return fmt.Errorf("%w: the call does not specify a cluster", ErrCluster)
	case b.known(c):
		return nil
	}
	// Query the store even if a binding is cached, because the data may have been rebound.
	bound, err := bind(ctx, c.Cluster)
	if err != nil {
		return fmt.Errorf("bind the database to its cluster: %w", err)
	}
	b.cluster.Store(&bound)
	if c.Cluster != bound {
		return fmt.Errorf("%w: this database serves %s, but the call is from %s", ErrCluster, bound, c.Cluster)
	}
	return nil
}
