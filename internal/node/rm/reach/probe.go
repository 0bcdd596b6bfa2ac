package reach

import (
	"context"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	// Timeout is the longest that a probe takes.
	Timeout = 3 * time.Second
	// slowAfter is when TCP first resends a connection request, which an overloaded server may have dropped.
	slowAfter = time.Second
	// steadyConnections is how many prompt connections in a row make a server reachable.
	steadyConnections = 3
	// maxServers is how many of a target's instances are probed.
	maxServers = 8
)

// Probe checks whether this node can connect to any instance that serves an action of e, or its participant if
// action is empty. With wire.Unreachable it also returns the error of one instance. The result is inconclusive
// if e is nil or has no such instance.
func (m *Monitor) Probe(ctx context.Context, e *rm.Endpoint, action string) (wire.Reachability, error) {
	urls := urlsOf(e, action)
	if slices.ContainsFunc(urls, m.inProcess) {
		return wire.Reachable, nil
	}
	servers := distinctServers(urls)
	if len(servers) == 0 {
		return "", nil
	}
	var all sync.WaitGroup
	defer all.Wait()
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	type result struct {
		reachability wire.Reachability
		err          error
	}
	results := make(chan result, len(servers))
	for _, u := range servers {
		all.Go(func() {
			reachability, err := m.probeServer(ctx, u)
			results <- result{reachability, err}
		})
	}
	var best result
	for range servers {
		r := <-results
		if r.reachability == wire.Reachable {
			return wire.Reachable, nil
		}
		if best.reachability != wire.Unsteady {
			best = r
		}
	}
	return best.reachability, best.err
}

// probeServer connects several times, because an overloaded server accepts some connections and drops others.
// One node's luck must not count against another.
func (m *Monitor) probeServer(ctx context.Context, u *url.URL) (wire.Reachability, error) {
	for i := range steadyConnections {
		began := time.Now()
		err := m.Reach(ctx, u)
		if err != nil && i == 0 {
			return wire.Unreachable, err
		}
		prompt := err == nil && time.Since(began) < slowAfter
		if !prompt {
			return wire.Unsteady, nil
		}
	}
	return wire.Reachable, nil
}

// urlsOf returns one URL of each instance. It is empty for an instance that lacks the action.
func urlsOf(e *rm.Endpoint, action string) (urls []string) {
	if e == nil {
		return nil
	}
	call := callOf(action)
	if len(e.Instances) == 0 {
		return []string{e.URL(call)}
	}
	for i := range e.Instances {
		urls = append(urls, e.Instances[i].URL(call))
	}
	return urls
}

// callOf returns a call whose URL stands for an action, or for the participant if action is empty.
func callOf(action string) *rm.Call {
	if action == "" {
		return &rm.Call{Phase: rm.Commit}
	}
	return &rm.Call{Phase: rm.Do, Request: dispatch.Request{Action: action}}
}

// distinctServers keeps the order of urls, so that all nodes probe the same servers.
func distinctServers(urls []string) (servers []*url.URL) {
	for _, raw := range urls {
		u, err := url.Parse(raw)
		if err != nil || u.Host == "" || slices.ContainsFunc(servers, func(o *url.URL) bool { return o.Host == u.Host }) {
			continue
		}
		servers = append(servers, u)
		if len(servers) == maxServers {
			break
		}
	}
	return servers
}
