package participant

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/participant/internal/fence"
	"github.com/assent-tx/assent/participant/internal/protocol"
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
	// Forget stores below as the shard's watermark if below is greater than the stored watermark. Only after that step
	// does Forget delete the records of the shard's ended branches whose transaction id is less than below. Forget is
	// called in the background, one call at a time, and is retried after an error.
	Forget(ctx context.Context, shard Shard, below string) error
}

// runForgetter is implemented by the FenceStore of a resource that is an evidence.Source. ForgetOnRun is like Forget,
// but returns evidence.ErrUnverified unless run is empty or is the database server's current run.
type runForgetter interface {
	ForgetOnRun(ctx context.Context, shard Shard, below, run string) error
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
	cleanupSource

	store        FenceStore
	identity     string
	binding      fence.ClusterBinding
	incarnations fence.Incarnations
	forget       fence.Forgetter
}

// NewFence reads the identity of the store's data, creating it if necessary. Call Close to stop the
// Fence's background work.
func NewFence(ctx context.Context, store FenceStore, cfg FenceConfig) (*Fence, error) {
	identity, err := fence.InitIdentity(ctx, store.InitIdentity)
	if err != nil {
		return nil, err
	}
	if cfg.ForgetInterval <= 0 {
		cfg.ForgetInterval = time.Second
	}
	f := &Fence{store: store, identity: identity}
	f.cleanupSource = cleanup.NewSource(f.forget.Failure)
	f.forget.Start(cmp.Or(cfg.Logger, slog.Default()), cfg.ForgetInterval, f.remove)
	return f, nil
}

// remove is the fence.RemoveFunc of the store.
func (f *Fence) remove(ctx context.Context, h protocol.Home, from string, w fence.Watermark) (reached string, err error) {
	shard := Shard{Index: h.Shard, Count: h.Shards}
	if store, ok := f.store.(runForgetter); ok {
		err = store.ForgetOnRun(ctx, shard, w.Below, f.forget.VerifiedRun())
	} else {
		err = f.store.Forget(ctx, shard, w.Below)
	}
	if err != nil {
		return from, err
	}
	return w.Below, nil
}

// Identity returns the identity of the data, for Registration.Identity.
func (f *Fence) Identity() string { return f.identity }

// CheckIdentity returns an error that wraps ErrIdentity if the call is intended for other data. A call that writes
// nothing needs no other check.
func (f *Fence) CheckIdentity(c *Call) error { return fence.MatchIdentity(c.Identity, f.identity) }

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
		if err := f.binding.Check(ctx, c.Cluster, store.BindCluster); err != nil {
			return err
		}
	}
	if err := f.incarnations.Check(ctx, c.Cluster, c.Token, f.store.RaiseIncarnation); err != nil {
		return err
	}
	f.forget.Observe(c.home(), c.ForgottenBelow, c.VerifiedRun) // last, because the watermark of a rejected caller does not apply here
	return nil
}

// Forgotten reports whether the call's transaction is below a watermark that this process has seen. If so, a branch
// without a record must not be executed, because its record may have been deleted.
//
// Another process may have seen a higher watermark. A resource that finds no record must therefore also
// compare the transaction with the stored watermark, after it has looked for the record.
func (f *Fence) Forgotten(c *Call) bool { return f.forget.Covers(c.home(), c.Transaction) }

// Close stops the background work and waits for it.
func (f *Fence) Close() { f.forget.Close() }

// ErrForgotten is the error for a call of an action whose transaction is below the watermark: it is no
// longer known whether the action ran. It wraps ErrStale.
var ErrForgotten = outcome.ErrForgotten

// Shard is one of a coordinator's shards. Each has its own watermark.
type Shard struct{ Index, Count uint32 }

// HomeShard returns the shard that coordinates the call's transaction. Its Count is 0 if the call does
// not specify it.
func (c *Call) HomeShard() Shard { return Shard{Index: c.Shard, Count: c.Shards} }

// Contains reports whether s is the home shard of the transaction with the given id.
func (s Shard) Contains(transaction string) bool {
	return s.Count > 0 && protocol.ValidID(transaction) && protocol.RandA(transaction)%s.Count == s.Index
}
