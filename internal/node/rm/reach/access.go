package reach

import (
	"context"
	"iter"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

const (
	// responseTimeout is how long Try waits for one instance's response.
	responseTimeout = 2 * time.Second
	// TryTimeout is the longest that Try takes.
	TryTimeout = Timeout + 2*responseTimeout
)

// Caller is a Transport that can also say what its settings allow. It is implemented and documented by remote.Transport.
type Caller interface {
	Transport
	MissingSetting(target, credential string) (cause wire.ObstacleCause, flag string)
	Greet(ctx context.Context, u *url.URL) rm.Result
	SigningKeyIDs() []string
}

// Access finds out whether this node could call services that it is not calling now. It bypasses the queues, so its
// results affect neither an instance's health nor the choice of leaders. It is safe for concurrent use.
type Access struct {
	Caller
	monitor *Monitor
}

// NewAccess returns an Access that uses c. inProcess is as for NewMonitor.
func NewAccess(c Caller, inProcess func(url string) bool) *Access {
	return &Access{c, NewMonitor(c, inProcess)}
}

// Obstacles returns, for each cause, the first services that this node's flags keep it from calling. It uses no network.
func (a *Access) Obstacles(services iter.Seq2[string, *rm.Endpoint]) (all []wire.Obstacle) {
	for service, e := range services {
		for _, action := range append([]string{""}, slices.Sorted(maps.Keys(e.Actions))...) {
			cause, flag := a.lacks(e, action)
			if cause == "" {
				continue
			}
			at := slices.IndexFunc(all, func(o wire.Obstacle) bool { return o.Cause == cause })
			if at < 0 {
				all = append(all, wire.Obstacle{Cause: cause, Flag: flag, Services: []string{service}})
			} else if o := &all[at]; len(o.Services) < wire.MaxObstacleServices && !slices.Contains(o.Services, service) {
				o.Services = append(o.Services, service)
			}
		}
	}
	return all
}

// lacks returns no cause if any instance can be called, since calls go on to the next instance.
func (a *Access) lacks(e *rm.Endpoint, action string) (cause wire.ObstacleCause, flag string) {
	for _, in := range instancesOf(e) {
		target := in.URL(callOf(action))
		if target == "" {
			continue
		}
		if cause, flag = a.MissingSetting(target, in.Actions[action].Credential); cause == "" || a.monitor.inProcess(target) {
			return "", ""
		}
	}
	return cause, flag
}

// Targets returns the parts of a service that differ in their servers.
func Targets(service string, e *rm.Endpoint) (targets []wire.Target) {
	seen := map[string]bool{}
	for _, action := range append([]string{""}, slices.Sorted(maps.Keys(e.Actions))...) {
		isNew := false
		for _, u := range distinctServers(urlsOf(e, action)) {
			isNew = isNew || !seen[u.Host]
			seen[u.Host] = true
		}
		if isNew {
			targets = append(targets, wire.Target{Service: service, Action: action})
		}
	}
	return targets
}

// Trial is the result of Try. The zero value is inconclusive.
type Trial struct {
	Reachability wire.Reachability  `json:"reachability,omitempty"`
	Cause        wire.ObstacleCause `json:"cause,omitempty"` // with wire.Unreachable, like Error
	Error        string             `json:"error,omitempty"`
}

// Try is like Monitor.Probe, but an instance must also accept this node as its caller. A participant with a listing gets
// a signed rm.Probe, with the fields of about that name the service and the cluster. Any other server gets OPTIONS /.
func (a *Access) Try(ctx context.Context, e *rm.Endpoint, action string, about *rm.Call) (trial Trial) {
	reachability, err := a.monitor.Probe(ctx, e, action)
	switch {
	case reachability == wire.Unreachable:
		return Trial{wire.Unreachable, wire.CannotConnect, rm.Printable(err.Error(), rm.MaxReasonBytes)}
	case reachability != wire.Reachable, slices.ContainsFunc(urlsOf(e, action), a.monitor.inProcess):
		return Trial{Reachability: reachability}
	}
	ctx, cancel := context.WithTimeout(ctx, responseTimeout) // the last instance may take as long again
	defer cancel()
	instances := instancesOf(e)
	for i := 0; i < min(len(instances), maxServers) && ctx.Err() == nil; i++ {
		switch r := a.request(ctx, &instances[i], action, about); {
		case r.Kind == rm.Indefinite && r.Cause == failure.SignatureRefused:
			trial = Trial{wire.Unreachable, wire.CallerRejected, r.Reason}
		case r.Responded:
			return Trial{Reachability: wire.Reachable}
		}
	}
	return trial
}

// request sends an instance a request that changes nothing.
func (a *Access) request(ctx context.Context, in *rm.Instance, action string, about *rm.Call) rm.Result {
	if action == "" && in.InDoubtURL != "" {
		named := in.Name != "" && in.Name != wire.Nameless // any other may not expect a status call for no transaction
		c := rm.Probe(in.Name, named && in.StatusURL != "")
		c.Cluster, c.Shards, c.Service, c.Identity, c.Generation = about.Cluster, about.Shards, about.Service, about.Identity, about.Generation
		e := in.Endpoint
		e.BatchURL = ""
		r, _ := a.Send(queue.NewAttempt(responseTimeout), c, &e)
		return r
	}
	if servers := distinctServers([]string{in.URL(callOf(action))}); len(servers) > 0 {
		return a.Greet(ctx, servers[0])
	}
	return rm.Result{}
}

func instancesOf(e *rm.Endpoint) []rm.Instance {
	if len(e.Instances) > 0 {
		return e.Instances
	}
	return []rm.Instance{{Endpoint: *e}}
}
