package discovery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"
)

// A resolver takes 5 s per lookup if one name server is down, and longer if several are. No connection
// timeout should be that long, and a slow lookup should not block the use of known addresses.
const (
	lookupTimeout    = 20 * time.Second       // two dead name servers, queried twice
	cachedLookupWait = 300 * time.Millisecond // how long to wait for the resolver if addresses are cached
	dialStagger      = 300 * time.Millisecond // delay before also dialing a name's next address
	avoidFailedFor   = 30 * time.Second       // how long a failed address is dialed after the others
	maxNames         = 1024
)

// Names resolves host names. It queries the resolver every time. A lookup continues after its caller has
// given up, so that the next caller gets the result. While the resolver is slow or failing, Names returns
// the last known addresses. It is safe for concurrent use.
type Names struct {
	ctx    context.Context //nolint:containedctx // for lookups, which outlive their callers
	lookup func(context.Context, string) ([]string, error)
	mu     sync.Mutex
	known  map[string]*hostEntry
}

// hostEntry is what is known about a host.
type hostEntry struct {
	last    []string // the addresses from the last successful lookup
	current *pendingLookup
	failed  map[string]time.Time // when each address last failed to connect or respond; at most maxAddresses
}

// pendingLookup is a lookup in flight.
type pendingLookup struct {
	done      chan struct{} // closed when the lookup ends
	addresses []string      // read only after done is closed, like err
	err       error
}

// NewNames returns a Names that uses lookup, or the system's resolver if lookup is nil, until ctx ends.
func NewNames(ctx context.Context, lookup func(ctx context.Context, host string) ([]string, error)) *Names {
	if lookup == nil {
		lookup = net.DefaultResolver.LookupHost
	}
	return &Names{ctx: ctx, lookup: lookup, known: map[string]*hostEntry{}}
}

var errNoAddress = errors.New("it has no address (add a DNS or hosts entry, or specify the nodes by IP address)")

// Addresses returns the addresses of a host, which may itself be an IP address.
func (n *Names) Addresses(ctx context.Context, host string) ([]string, error) {
	if net.ParseIP(host) != nil {
		return []string{host}, nil
	}
	l, last := n.startLookup(host)
	var enough <-chan time.Time
	if last != nil {
		timer := time.NewTimer(cachedLookupWait)
		defer timer.Stop()
		enough = timer.C
	}
	select {
	case <-l.done:
	case <-enough:
		return last, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("the name %s is not resolved yet: %w", host, ctx.Err())
	}
	var none *net.DNSError
	if l.err != nil && last != nil && !(errors.As(l.err, &none) && none.IsNotFound) {
		return last, nil
	}
	if l.err != nil {
		return nil, fmt.Errorf("the name %s cannot be resolved: %w", host, l.err)
	}
	return l.addresses, nil
}

// startLookup starts a lookup, or returns the one in flight. It also returns the last known addresses.
func (n *Names) startLookup(host string) (l *pendingLookup, last []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.known[host]
	if h == nil {
		for other, o := range n.known { // evict any entries without a lookup in flight
			if len(n.known) < maxNames {
				break
			}
			if o.current == nil {
				delete(n.known, other)
			}
		}
		h = &hostEntry{}
		n.known[host] = h
	}
	if h.current == nil {
		h.current = &pendingLookup{done: make(chan struct{})}
		go n.runLookup(host, h, h.current)
	}
	return h.current, h.last
}

func (n *Names) runLookup(host string, h *hostEntry, l *pendingLookup) {
	ctx, cancel := context.WithTimeout(n.ctx, lookupTimeout)
	defer cancel()
	l.addresses, l.err = n.lookup(ctx, host)
	if l.err == nil && len(l.addresses) == 0 {
		l.err = errNoAddress
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	h.current = nil
	if l.err == nil {
		h.last = l.addresses
	}
	close(l.done)
}

// Dial connects to host:port. The dialer's Timeout applies to each address, and starts once the name is
// resolved.
func (n *Names) Dial(ctx context.Context, d *net.Dialer, network, address string) (net.Conn, error) {
	return n.Connect(ctx, network, address, func(ctx context.Context, to string) (net.Conn, error) { return d.DialContext(ctx, network, to) })
}

// Connect is like Dial, but calls connect to reach one address. If that fails, it tries the name's other
// addresses.
func (n *Names) Connect(
	ctx context.Context, network, address string, connect func(ctx context.Context, address string) (net.Conn, error),
) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	list := []string{host}
	if host != "" { // an empty host means the local system
		if list, err = n.Addresses(ctx, host); err != nil {
			return nil, &net.OpError{Op: "dial", Net: network, Err: err}
		}
	}
	if len(list) == 1 {
		return connect(ctx, net.JoinHostPort(list[0], port))
	}
	r := &race{names: n, host: host, port: port, addresses: n.inOrder(host, list), connect: connect}
	conn, err := r.run(ctx)
	if err != nil && ctx.Err() != nil {
		err = &net.OpError{
			Op:  "dial",
			Net: network,
			Err: fmt.Errorf("no connection to any of the %d addresses of %s: %w", len(list), host, ctx.Err()),
		}
	}
	return conn, err
}

// Avoid makes Names dial an address of a host last for a while. Use it when the address accepted a
// connection but then did not respond.
func (n *Names) Avoid(host, address string) { n.mark(host, address, true) }

// mark records that an address has failed or is healthy.
func (n *Names) mark(host, address string, failed bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.known[host]
	switch {
	case h == nil: // an IP address, or an evicted name
	case !failed:
		delete(h.failed, address)
	default:
		if h.failed == nil || len(h.failed) >= maxAddresses {
			h.failed = map[string]time.Time{}
		}
		h.failed[address] = time.Now()
	}
}

// inOrder sorts a host's addresses for dialing. It keeps the resolver's order, but alternates IPv4 and
// IPv6, since one family may be unreachable. Addresses that failed recently come last.
func (n *Names) inOrder(host string, list []string) []string {
	var kinds [2][]string
	for _, a := range list {
		kind := 0
		if strings.Contains(a, ":") != strings.Contains(list[0], ":") {
			kind = 1
		}
		kinds[kind] = append(kinds[kind], a)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	var healthy, failed []string
	for i := range list {
		for _, k := range kinds {
			if i >= len(k) {
				continue
			}
			if h := n.known[host]; h != nil && time.Since(h.failed[k[i]]) < avoidFailedFor {
				failed = append(failed, k[i])
			} else {
				healthy = append(healthy, k[i])
			}
		}
	}
	list = append(healthy, failed...)
	return list[:min(len(list), maxAddresses)]
}

// race dials several addresses of a name and keeps the first connection.
type race struct {
	names      *Names
	host, port string
	addresses  []string
	connect    func(ctx context.Context, address string) (net.Conn, error)
}

// run dials each address once the previous one has failed or is slow. The delay leaves time for all
// addresses before the deadline. Addresses that failed or were overtaken are dialed last next time.
func (r *race) run(ctx context.Context) (net.Conn, error) {
	pause := dialStagger
	if end, ok := ctx.Deadline(); ok {
		pause = min(pause, time.Until(end)/time.Duration(len(r.addresses)))
	}
	racing, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		address string
		conn    net.Conn
		err     error
	}
	results := make(chan result)
	begun, ended := 0, 0
	var first error
	next := time.NewTimer(0)
	defer next.Stop()
	for ended < len(r.addresses) {
		select {
		case <-next.C:
			if begun == len(r.addresses) {
				continue
			}
			to := r.addresses[begun]
			begun++
			go func() {
				c, err := r.connect(racing, net.JoinHostPort(to, r.port))
				select {
				case results <- result{to, c, err}:
				case <-racing.Done():
					if c != nil {
						_ = c.Close() // another address won
					}
				}
			}()
			next.Reset(pause)
		case got := <-results:
			if got.err == nil {
				for _, a := range r.addresses[:slices.Index(r.addresses, got.address)] {
					r.names.mark(r.host, a, true)
				}
				r.names.mark(r.host, got.address, false)
				return got.conn, nil
			}
			ended++
			if first == nil {
				first = got.err
			}
			r.names.mark(r.host, got.address, true)
			next.Reset(0)
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				for _, a := range r.addresses[:begun] {
					r.names.mark(r.host, a, true)
				}
			}
			return nil, ctx.Err()
		}
	}
	return nil, first
}
