package discovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
	"github.com/assent-tx/assent/internal/text/logging"
)

// Nodes tracks the known nodes of one coordinator cluster. It is safe for concurrent use.
type Nodes struct {
	cfg    Config
	log    *slog.Logger
	client *http.Client
	login  login
	names  *Names          // resolves the configured endpoints
	hosts  *Names          // resolves any other host that is dialed by name
	ctx    context.Context //nolint:containedctx // for background work; canceled by Close
	cancel context.CancelFunc
	gate   chan struct{} // held while the seeds are loaded
	wg     sync.WaitGroup

	reloads logging.Streak // of the seeds, in the background

	mu              sync.Mutex // guards the fields below, and those of the endpoints
	closed          bool
	known           map[string]*endpoint // by key
	seeds           []*endpoint          // configured
	members         []*endpoint          // discovered; those that are up and not draining come first
	former          []*endpoint          // former members and hinted nodes, used as a last resort
	current         *endpoint            // the node that responded last; may be nil
	cluster         string               // the cluster that the seeds belong to; empty if unknown
	incarnation     uint64               // its incarnation
	lastAcceptedMs  int64                // when it last may have accepted a request, in Unix milliseconds
	replacedUntilMs int64                // likewise, for the cluster that it replaced
	leaders         []leader             // by shard
	mixed           bool                 // the seeds belonged to different clusters
	reseed          bool                 // the seeds may have changed
	seeded          time.Time            // when they were loaded
	stale           bool                 // the members or leaders may be out of date
	refreshedAt     time.Time            // when they were last refreshed
	incomplete      bool                 // some members have not advertised their address
	refreshing      bool                 // a refresh is running
}

// leader is the leader of a shard. endpoint is nil while it is unknown.
type leader struct {
	*endpoint
	term uint64
}

// endpoint is an address that may be a node.
type endpoint struct {
	key       string // base, plus the address if base has a resolved host name
	base      string
	redacted  string // base without a password
	name      string // key without a password, for logs
	client    *http.Client
	transport *transport // its own transport, or nil
	batcher   batcher    // has its own lock

	seed     bool
	failures int       // consecutive failures
	until    time.Time // skipped until this time, and then until a probe succeeds
	pickedAt time.Time // when it was last picked despite being unhealthy
	probedAt time.Time
	probe    *check // the probe in flight

	cluster      string    // the cluster that it last reported; empty if it never has
	identifiedAt time.Time // when it last responded to an inquiry or named its cluster; zero after a failure
	respondedAt  time.Time // when it last responded as a node of that cluster
	wasOurs      bool      // it previously belonged to our cluster
	view         *view     // the view that it reported, until that is adopted
	inquiry      *inquiry  // the latest inquiry
}

// New returns the Nodes of a coordinator without contacting any. The caller must Close them.
func New(cfg Config) (*Nodes, error) {
	if err := cfg.completeCredentials(); err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	if err := cfg.complete(); err != nil {
		return nil, fmt.Errorf("endpoints: %w", err)
	}
	login, err := cfg.login()
	if err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	n := &Nodes{
		cfg:    cfg,
		login:  login,
		log:    cfg.Logger,
		client: cfg.HTTPClient,
		gate:   make(chan struct{}, 1),
		known:  map[string]*endpoint{},
		reseed: true,
		stale:  !cfg.Static,
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.names, n.hosts = NewNames(n.ctx, cfg.Resolve), NewNames(n.ctx, nil)
	if n.client == nil {
		n.client = &http.Client{Transport: n.transport("", ""), CheckRedirect: noRedirects}
	} else if cfg.Credentials.hasToken() { // the token would follow a redirect to any port of the host
		direct := *n.client
		direct.CheckRedirect = noRedirects
		n.client = &direct
	}
	return n, nil
}

// Close stops the background work and closes idle connections. Requests in flight continue.
func (n *Nodes) Close() {
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	n.cancel()
	n.wg.Wait()
	n.client.CloseIdleConnections()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range n.known { // in any order
		e.closeIdle()
	}
}

func (e *endpoint) closeIdle() {
	if e.transport != nil {
		e.transport.CloseIdleConnections()
	}
}

// String describes the configured endpoints.
func (n *Nodes) String() string {
	var list []string
	for _, e := range n.cfg.Endpoints {
		if u, err := parse(e); err == nil {
			list = append(list, u.Redacted())
		}
	}
	if n.cfg.File != "" {
		list = append(list, "those in "+n.cfg.File)
	}
	return strings.Join(list, ", ")
}

// Logger returns the logger of the Config, for code that uses the nodes.
func (n *Nodes) Logger() *slog.Logger { return n.log }

// URLs returns the base URLs of the known nodes: the members if they have been discovered, and otherwise
// the configured endpoints.
func (n *Nodes) URLs() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	list := n.members
	if len(list) == 0 {
		list = n.seeds
	}
	var urls []string
	for _, e := range list {
		if !slices.Contains(urls, e.base) {
			urls = append(urls, e.base)
		}
	}
	return urls
}

// goLocked runs f in the background, unless Nodes are closed.
func (n *Nodes) goLocked(f func()) bool {
	if n.closed {
		return false
	}
	n.wg.Go(f)
	return true
}

// endpointLocked returns the endpoint for a base URL, creating it if necessary. If address is not empty,
// it is dialed instead of the URL's host.
func (n *Nodes) endpointLocked(u *url.URL, address string) *endpoint {
	key, name := u.String(), u.Redacted()
	if address != "" {
		key, name = key+" "+address, name+" at "+address
	}
	e := n.known[key]
	if e == nil {
		e = &endpoint{key: key, base: u.String(), redacted: u.Redacted(), name: name, client: n.client}
		if address != "" {
			e.transport = n.transport(hostPort(u), address)
			e.client = &http.Client{Transport: e.transport, CheckRedirect: noRedirects}
		}
		n.known[key] = e
	}
	return e
}

// hostPort returns the address that a transport dials for a URL.
func hostPort(u *url.URL) string {
	port := u.Port()
	if port == "" {
		port = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	return net.JoinHostPort(u.Hostname(), port)
}

const (
	// slowLookupWait is how long resolve waits for slow names if other nodes are already known.
	slowLookupWait  = time.Second
	maxAddresses    = 64 // per name
	minSeedInterval = time.Second
)

// ready loads the seeds if there are none yet, or if they belong to different clusters.
func (n *Nodes) ready(ctx context.Context) error {
	n.mu.Lock()
	loaded, closed := len(n.seeds) > 0 && !n.mixed, n.closed
	n.mu.Unlock()
	if closed {
		return ErrClosed
	}
	if loaded {
		return nil
	}
	return n.load(ctx)
}

// load rereads the file and resolves the names again. A name that cannot be resolved keeps its previous
// addresses.
func (n *Nodes) load(ctx context.Context) error {
	select {
	case n.gate <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-n.gate }()
	n.mu.Lock()
	due := n.reseed && time.Since(n.seeded) >= minSeedInterval
	n.mu.Unlock()
	if !due {
		return nil // another goroutine has just loaded them
	}
	urls, err := n.cfg.configured()
	if err != nil {
		return err
	}
	results, err := n.resolve(ctx, urls)
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	var seeds []*endpoint
	var errs []error
	add := func(e *endpoint) {
		if !slices.Contains(seeds, e) {
			e.seed = true
			seeds = append(seeds, e)
		}
	}
	for i, u := range urls {
		r := results[i]
		if r.err != nil {
			errs = append(errs, r.err)
			for _, e := range n.seeds {
				if e.base == u.String() {
					add(e)
				}
			}
			continue
		}
		if len(r.addresses) == 0 {
			add(n.endpointLocked(u, ""))
		}
		_, port, _ := net.SplitHostPort(hostPort(u))
		for _, a := range r.addresses[:min(len(r.addresses), maxAddresses)] {
			add(n.endpointLocked(u, net.JoinHostPort(a, port)))
		}
	}
	n.mixed, n.reseed, n.seeded = false, len(errs) > 0, time.Now()
	if len(seeds) == 0 {
		n.seeded = time.Time{}
		return errors.Join(errs...)
	}
	for _, e := range n.seeds {
		e.seed = slices.Contains(seeds, e)
	}
	n.seeds = seeds
	n.forgetLocked()
	return nil
}

// lookupResult is the result of resolving a URL's host. Both fields are empty if no lookup was needed.
type lookupResult struct {
	addresses []string
	err       error
}

// resolve resolves the configured URLs concurrently, since some lookups may be much slower than others.
func (n *Nodes) resolve(ctx context.Context, urls []*url.URL) ([]lookupResult, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type numbered struct {
		i int
		lookupResult
	}
	results, resolved := make([]lookupResult, len(urls)), make(chan numbered, len(urls))
	pending, known := 0, 0
	for i, u := range urls {
		if n.cfg.HTTPClient != nil || net.ParseIP(u.Hostname()) != nil {
			known++
			continue
		}
		pending++
		results[i].err = fmt.Errorf("the name %s is not resolved yet", u.Hostname())
		go func() {
			addresses, err := n.names.Addresses(ctx, u.Hostname())
			resolved <- numbered{i, lookupResult{addresses, err}}
		}()
	}
	enough := time.NewTimer(slowLookupWait)
	defer enough.Stop()
	for late := false; pending > 0 && (!late || known == 0); {
		select {
		case r := <-resolved:
			results[r.i] = r.lookupResult
			pending--
			if r.err == nil {
				known++
			}
		case <-enough.C:
			late = true
		case <-ctx.Done():
			err := fmt.Errorf("find the nodes: %w", context.Cause(ctx))
			for _, r := range results {
				if r.err != nil {
					return nil, after(err, r.err)
				}
			}
			return nil, err
		}
	}
	return results, nil
}

// forgetLocked drops the endpoints that are no longer in any list.
func (n *Nodes) forgetLocked() {
	for key, e := range n.known { // in any order
		if !slices.Contains(n.seeds, e) && !slices.Contains(n.members, e) && !slices.Contains(n.former, e) {
			e.closeIdle()
			delete(n.known, key)
			if n.current == e {
				n.current = nil
			}
		}
	}
}

// The backoff of failed nodes, and the intervals of refreshes and probes.
const (
	minBackoff         = 100 * time.Millisecond
	maxBackoff         = 10 * time.Second
	viewTTL            = 30 * time.Second       // how long a view is used before a refresh
	incompleteViewTTL  = time.Second            // likewise, if the view is incomplete
	minRefreshInterval = 500 * time.Millisecond // minimum time between refreshes
	minProbeInterval   = 250 * time.Millisecond // minimum time between probes of a suspect node, or when all have failed
)

// pick returns the node for a request, or nil if all candidates have been tried.
func (n *Nodes) pick(key, hint string, tried []*endpoint) *endpoint {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := time.Now()
	lead := n.leaderLocked(key)
	keep := viewTTL
	if n.incomplete {
		keep = incompleteViewTTL
	}
	if n.stale && now.Sub(n.refreshedAt) >= minRefreshInterval || now.Sub(n.refreshedAt) >= keep && !n.cfg.Static {
		n.startRefreshLocked()
	}
	if n.current == nil && len(tried) == 0 {
		if only := n.onlyLocked(); only != nil {
			return only
		}
	}
	fits := func(e *endpoint) bool { return e != nil && !slices.Contains(tried, e) && n.healthyLocked(e, now) }
	if hint != "" {
		if e := n.known[hint]; fits(e) {
			return e
		}
	}
	if fits(lead) {
		return lead
	}
	if fits(n.current) {
		return n.current
	}
	for _, list := range [][]*endpoint{n.members, n.seeds, n.former} {
		for _, e := range list {
			if fits(e) {
				return e
			}
		}
	}
	if len(tried) > 0 {
		return nil
	}
	// All nodes have failed. Use them in turn, and probe them all to notice the first that recovers.
	var first *endpoint
	for _, list := range [][]*endpoint{n.members, n.seeds, n.former} {
		for _, e := range list {
			if first == nil || e.pickedAt.Before(first.pickedAt) {
				first = e
			}
			if now.Sub(e.probedAt) >= minProbeInterval {
				n.probeLocked(e)
			}
		}
	}
	first.pickedAt = now
	return first
}

// onlyLocked returns the only known node, or nil if there are several. A sole node gets requests without
// waiting for a probe.
func (n *Nodes) onlyLocked() *endpoint {
	var only *endpoint
	for _, e := range n.known { // in any order
		if only != nil {
			return nil
		}
		only = e
	}
	return only
}

// leaderLocked returns the leader of a transaction's home shard, or nil if it is unknown.
func (n *Nodes) leaderLocked(key string) *endpoint {
	home, ok := home(key, len(n.leaders))
	if !ok {
		return nil
	}
	l := n.leaders[home]
	if l.term == 0 || l.endpoint != nil && l.failures > 0 {
		n.stale = true // a new leader will be elected soon
	}
	return l.endpoint
}

// home returns a transaction's home shard, selected by the 12 bits after the version of its UUIDv7.
func home(id string, shards int) (int, bool) {
	if len(id) != 36 || shards == 0 {
		return 0, false
	}
	bits, err := strconv.ParseUint(id[15:18], 16, 12)
	return int(bits) % shards, err == nil
}

// healthyLocked reports whether a node is healthy. It probes a failed node whose backoff has expired.
func (n *Nodes) healthyLocked(e *endpoint, now time.Time) bool {
	if e.failures == 0 {
		return true
	}
	if now.After(e.until) {
		n.probeLocked(e)
	}
	return false
}

func (n *Nodes) markHealthy(e *endpoint, first bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.markHealthyLocked(e)
	if n.current == nil || !first {
		n.current = e
	}
}

// markLeaderMoved records that the known leader of a shard is out of date.
func (n *Nodes) markLeaderMoved() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stale = true
}

func (n *Nodes) markHealthyLocked(e *endpoint) {
	if e.failures > 0 {
		n.log.Debug("assent: a node is available again", "node", e.name)
	}
	e.failures, e.until = 0, time.Time{}
}

// markFailed records that a node did not respond, or reported that it is not ready.
func (n *Nodes) markFailed(e *endpoint, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.markFailedLocked(e, err)
}

func (n *Nodes) markFailedLocked(e *endpoint, err error) {
	now := time.Now()
	e.identifiedAt = time.Time{} // a different node may come up at this address
	if e.failures > 0 && now.Before(e.until) {
		return // the same failure, seen by several requests in flight
	}
	if e.failures == 0 {
		n.log.Debug("assent: skipping a node", "node", e.name, "error", err)
	}
	delay := backoff.Of(minBackoff, maxBackoff).After(e.failures)
	e.failures++
	e.until = now.Add(backoff.Jitter(delay, rand.Uint64()))
	n.stale = true
	n.reseed = n.reseed || e.seed
	if n.current == e {
		n.current = nil
	}
}
