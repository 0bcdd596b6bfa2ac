package login

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/assent-tx/assent/internal/text/logging"
)

const (
	keysMaxAge       = 5 * time.Minute  // bounds how late a withdrawn key is noticed
	retryInterval    = 10 * time.Second // after a failed fetch
	minFetchInterval = 2 * time.Second  // between the fetches that JWTs trigger, however many invalid JWTs arrive
)

// RefreshKeys fetches the keys of all issuers, at once and then periodically, until ctx ends. A node that has seen no
// JWT can therefore take over while an issuer is down.
func (ids *Identities) RefreshKeys(ctx context.Context) {
	var fetches sync.WaitGroup
	defer fetches.Wait()
	tick := time.NewTicker(reloadInterval)
	defer tick.Stop()
	for {
		ids.startDueFetches(ctx, &fetches)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (ids *Identities) startDueFetches(ctx context.Context, fetches *sync.WaitGroup) {
	now := ids.now()
	for _, i := range ids.current(reloadInterval).issuers {
		if i.keys.beginIfDue(now) {
			fetches.Go(func() { i.keys.update(ctx, now) })
		}
	}
}

// IssuerError describes the issuers whose keys the node keeps failing to fetch. It returns nil if there are none.
func (ids *Identities) IssuerError() error {
	issuers := ids.current(reloadInterval).issuers
	var problems []string
	for _, address := range slices.Sorted(maps.Keys(issuers)) {
		keys := issuers[address].keys
		err := keys.failures.Err(ids.now(), logging.Grace)
		if err == nil {
			continue
		}
		effect := "new and withdrawn keys go unnoticed"
		if len(keys.current().PublicKeys) == 0 {
			effect = "all its JWTs are rejected"
		}
		problems = append(problems, fmt.Sprintf("the keys of %s cannot be fetched, so %s: %.500v", address, effect, err))
	}
	if problems == nil {
		return nil
	}
	return errors.New(strings.Join(problems, "; "))
}

// keyCache caches an issuer's public keys, which stay in use while the issuer is unreachable. oidc.RemoteKeySet is
// unsuitable: it contacts the issuer for every bad signature, and otherwise trusts a withdrawn key indefinitely.
type keyCache struct {
	issuer, ca, tokenFile string
	log                   *slog.Logger

	set      atomic.Pointer[oidc.StaticKeySet]
	failures logging.Streak

	mu         sync.Mutex
	dueAt      time.Time     // of the next periodic fetch
	demandedAt time.Time     // when a JWT last triggered a fetch
	fetching   chan struct{} // closed when the fetch in flight ends; nil if there is none
}

// current returns the cached keys without waiting. The set is empty until a fetch has succeeded.
func (k *keyCache) current() *oidc.StaticKeySet {
	if set := k.set.Load(); set != nil {
		return set
	}
	return &oidc.StaticKeySet{}
}

// beginIfDue reports whether a periodic fetch is due. If so, the caller must call update.
func (k *keyCache) beginIfDue(now time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.fetching != nil || now.Before(k.dueAt) {
		return false
	}
	k.fetching = make(chan struct{})
	return true
}

// fetchOnDemand fetches the keys for a JWT whose key is unknown, unless another JWT has just done so. It takes at most
// fetchTimeout, and returns the error of the latest fetch.
func (k *keyCache) fetchOnDemand(ctx context.Context, now time.Time) error {
	k.mu.Lock()
	inFlight := k.fetching
	begin := inFlight == nil && now.Sub(k.demandedAt) >= minFetchInterval
	if begin {
		k.demandedAt, k.fetching = now, make(chan struct{})
	}
	k.mu.Unlock()
	if begin {
		k.update(context.WithoutCancel(ctx), now) // other callers may be waiting for this fetch
	} else if inFlight != nil {
		<-inFlight
	}
	return k.failures.Err(now, 0)
}

// update performs the fetch that the caller has begun.
func (k *keyCache) update(ctx context.Context, now time.Time) {
	set, err := k.fetch(ctx)
	if err == nil {
		k.set.Store(set) // even an empty set, because the issuer may have withdrawn its keys
		if len(set.PublicKeys) == 0 {
			err = errors.New("it publishes no supported signing key")
		}
	}
	if k.failures.Record(now, 0, err) && ctx.Err() == nil {
		k.log.Warn("the keys of an issuer cannot be fetched", "issuer", k.issuer, "error", fmt.Sprintf("%.500v", err))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.dueAt = now.Add(keysMaxAge)
	if err != nil {
		k.dueAt = now.Add(retryInterval)
	}
	close(k.fetching)
	k.fetching = nil
}
