package discovery

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"
)

// errOldIncarnation means that the node belongs to an incarnation from before a restore of the cluster.
var errOldIncarnation = errors.New("it belongs to an incarnation from before a restore")

const (
	refreshTimeout  = 2 * time.Second // per node
	probeTimeout    = time.Second
	maxQueriedNodes = 8 // per round
	maxClusterBytes = 8 << 20
	maxShards       = 4096
	maxMembers      = 1024
	maxFormer       = 16
)

// view is the relevant part of the response to GET /v1/cluster.
type view struct {
	Cluster     string `json:"cluster"`
	Incarnation uint64 `json:"incarnation"`
	Shards      int    `json:"shards"`
	Nodes       []struct {
		ID         string `json:"id"`
		HTTP       string `json:"http"`
		State      string `json:"state"`
		Draining   bool   `json:"draining"`
		Protection string `json:"protection"`
	} `json:"nodes"`
	Placement []struct {
		Shard  int    `json:"shard"`
		Leader string `json:"leader"`
		Term   uint64 `json:"term"`
	} `json:"placement"`
}

func (v *view) check() error {
	switch {
	case v.Cluster == "" || v.Shards < 1 || v.Shards > maxShards || len(v.Nodes) > maxMembers || len(v.Placement) > maxShards:
		return errors.New("it does not describe a cluster")
	case len(v.Nodes) == 0:
		return errors.New("it lists no nodes")
	}
	return nil
}

// startRefreshLocked starts a background refresh of the members and leaders, unless one is running.
func (n *Nodes) startRefreshLocked() {
	if n.refreshing || !n.goLocked(n.refresh) {
		return
	}
	n.refreshing, n.stale, n.refreshedAt = true, false, time.Now()
}

// refresh queries one node after another until one returns a usable view of the cluster.
func (n *Nodes) refresh() {
	n.mu.Lock()
	reseed := n.reseed
	n.mu.Unlock()
	if reseed {
		n.reloads.Report(n.log, n.load(n.ctx), "assent: cannot reload the endpoints; keeping the previous ones")
	}
	refreshed := n.cfg.Static
	for _, e := range n.refreshCandidates() {
		if refreshed || n.ctx.Err() != nil {
			break
		}
		n.mu.Lock()
		q := n.inquireLocked(e)
		n.mu.Unlock()
		if q == nil {
			return
		}
		<-q.done
		refreshed = q.err == nil && q.sufficient
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refreshing = false
	n.stale = n.stale || !refreshed
	now := time.Now()
	for _, e := range n.known { // in any order; also probes failed nodes that no request needs
		n.healthyLocked(e, now)
	}
}

// refreshCandidates returns the nodes to query, healthy ones first.
func (n *Nodes) refreshCandidates() []*endpoint {
	n.mu.Lock()
	defer n.mu.Unlock()
	var list []*endpoint
	if n.current != nil {
		list = append(list, n.current)
	}
	for _, more := range [][]*endpoint{n.members, n.seeds, n.former} {
		for _, e := range more {
			if !slices.Contains(list, e) {
				list = append(list, e)
			}
		}
	}
	slices.SortStableFunc(list, func(a, b *endpoint) int { return cmp.Compare(a.failures, b.failures) })
	return list[:min(len(list), maxQueriedNodes)]
}

// adoptViewLocked adopts the view of a node of our cluster. If views conflict, the leader with the higher term
// wins, and the members are those of the latest view.
func (n *Nodes) adoptViewLocked(from *endpoint, v *view) error {
	if v.Incarnation < n.incarnation {
		return n.excludeLocked(from, errOldIncarnation)
	}
	same := n.incarnation == v.Incarnation && len(n.leaders) == v.Shards
	byID := map[string]*endpoint{}
	var members, others []*endpoint
	incomplete := false
	for i := range v.Nodes {
		m := &v.Nodes[i]
		u, err := parse(m.HTTP)
		if err != nil {
			incomplete = true
			continue // it has not advertised its client address yet
		}
		u = n.usableURLLocked(u, m.Protection == "upgrading")
		if u == nil {
			continue
		}
		e := n.endpointLocked(u, "")
		byID[m.ID] = e
		switch {
		case slices.Contains(members, e) || slices.Contains(others, e):
		case m.State == "up" && !m.Draining:
			members = append(members, e)
		default:
			others = append(others, e)
		}
	}
	leaders := make([]leader, v.Shards)
	if same {
		copy(leaders, n.leaders)
	}
	for _, p := range v.Placement {
		if p.Shard < 0 || p.Shard >= v.Shards || p.Leader == "" {
			continue
		}
		if l := &leaders[p.Shard]; p.Term >= l.term {
			*l = leader{byID[p.Leader], p.Term}
		}
	}
	var former []*endpoint
	if same {
		for _, e := range append(n.members[:len(n.members):len(n.members)], n.former...) {
			if !slices.Contains(members, e) && !slices.Contains(others, e) && len(former) < maxFormer {
				former = append(former, e)
			}
		}
	}
	n.incarnation, n.leaders, n.former, n.incomplete = v.Incarnation, leaders, former, incomplete
	n.members = append(members, others...)
	if slices.Contains(others, n.current) {
		n.current = nil // it is draining or down
	}
	n.forgetLocked()
	for i := range n.leaders { // drop leaders whose endpoints were just removed
		if e := n.leaders[i].endpoint; e != nil && n.known[e.key] != e {
			n.leaders[i].endpoint = nil
		}
	}
	return nil
}

// followHint handles a leader hint that the node from returned. It returns the hinted node's key for pick, or
// "" if the hint is unusable. That node gets a request only if both nodes belong to the same cluster.
func (n *Nodes) followHint(ctx context.Context, from *endpoint, base string) string {
	u, err := parse(base)
	if err != nil {
		return ""
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.stale = true
	if n.usableURLLocked(u, false) == nil {
		return ""
	}
	if n.cluster == "" && n.identifyLocked(ctx, from, time.Now()) != nil {
		return ""
	}
	if n.known[u.String()] == nil && len(n.former) < maxFormer { // a candidate, though it may be unreachable or foreign
		n.former = append(n.former, n.endpointLocked(u, ""))
	}
	return u.String()
}

// check is a health probe of a node.
type check struct {
	done  chan struct{} // closed when the probe ends
	alive bool          // the node responded; read only after done is closed
}

// probeLocked starts a probe of a node, or returns the one in flight. It returns nil after Close.
func (n *Nodes) probeLocked(e *endpoint) *check {
	if e.probe == nil {
		c := &check{done: make(chan struct{})}
		if !n.goLocked(func() { n.runProbe(e, c) }) {
			return nil
		}
		e.probe, e.probedAt = c, time.Now()
	}
	return e.probe
}

func (n *Nodes) runProbe(e *endpoint, c *check) {
	ctx, cancel := context.WithTimeout(n.ctx, probeTimeout)
	defer cancel()
	n.mu.Lock()
	failures := e.failures
	n.mu.Unlock()
	response, err := n.send(ctx, e,
		&Request{Method: http.MethodGet, Path: "/readyz", MaxBytes: maxClusterBytes, anonymous: true}, "", func() {})
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.ctx.Err() != nil:
	case err != nil:
		n.markFailedLocked(e, err)
	case response.Status == http.StatusServiceUnavailable || response.Status == http.StatusBadGateway:
		if e.failures > 0 { // a probe alone does not mark a healthy node as failed
			n.markFailedLocked(e, errUnready)
		}
	case e.failures == failures: // otherwise it has failed since the probe began
		n.markHealthyLocked(e)
	}
	c.alive = err == nil
	e.probe = nil
	close(c.done)
}

// suspect probes a node after a caller has stopped waiting for it. The request may have been waiting for a lock,
// so only the probe counts against the node.
func (n *Nodes) suspect(e *endpoint) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if time.Since(e.probedAt) >= minProbeInterval {
		n.probeLocked(e)
	}
}

// alive reports whether a node responds at all.
func (n *Nodes) alive(ctx context.Context, e *endpoint) bool {
	n.mu.Lock()
	c := n.probeLocked(e)
	n.mu.Unlock()
	if c == nil {
		return true // closed, so there is no way to find out
	}
	select {
	case <-c.done:
		return c.alive || n.ctx.Err() != nil
	case <-ctx.Done():
		return true
	}
}
