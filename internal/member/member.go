// Package member is a whole node: data directory, listeners, API, log, shards, and its
// place among the other nodes of a cluster. `assent serve` runs one in its process; tests
// run several in theirs.
//
//	New       it listens, and knows its directory
//	Open      its API answers; it founds, joins or goes on with a cluster; it reads its log
//	Shutdown  requests finish, other nodes take over what it leads, everything is closed
//	Close     likewise, but at once
//
// The parts know nothing of each other's construction: what one needs of another one is
// put together here.
package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/cluster"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/peer"
	"github.com/assent-tx/assent/internal/replog"
	rmhttp "github.com/assent-tx/assent/internal/rm/http"
	"github.com/assent-tx/assent/internal/rm/local"
	"github.com/assent-tx/assent/internal/rm/queue"
	"github.com/assent-tx/assent/internal/server"
)

// Config of a Member. Zero values are the defaults, but for Data and Name.
type Config struct {
	Data string // directory of the log; made if absent
	Name string // of the node, for ever: the directory remembers it

	// Of a new cluster, which a new directory becomes part of.
	Shards   uint32            // 0: 1, or what the cluster has. It is an error if that has another number
	Founders map[string]string // all its nodes: where the others reach them, by name
	Join     string            // address of a node of a cluster that runs, for who is no founder or comes too late

	// Addresses to listen on, as host:port. Without HTTP there is no API, without GRPC none
	// of that kind, and without Peer the node is alone.
	HTTP, GRPC, Peer string
	// How others reach them, where the listeners do not tell.
	AdvertiseHTTP, AdvertiseGRPC, AdvertisePeer string
	// Protection of the listeners, as the cluster shows it.
	Protection string

	Registry *prometheus.Registry // of the node's metrics, shown by the API. Nil: one of its own
	Logger   *slog.Logger         // nil: nothing is logged

	// Timers and limits of the parts. What connects a part with others is filled in.
	API     server.Config
	Queue   queue.Config  // of calls to participants
	Calls   rmhttp.Config // over HTTP
	Cluster cluster.Config
	Port    peer.Config
	Node    node.Config
	Log     replog.Config

	// Unknown names calls between nodes that this one does not answer, as if it were of an
	// earlier version: for tests.
	Unknown []string
}

// coordinator is embedded by a name that is none of its methods.
type coordinator = cluster.Cluster

// Member is a node of a cluster, maybe of itself alone. Until Open returns it answers that
// it is not ready.
type Member struct {
	*coordinator
	HTTP, GRPC net.Addr // where the API listens; nil: not

	API    *server.Server   // nil: none
	Agents *local.Transport // of this process: they are called without a connection
	Port   *peer.Port       // nil: alone
	Node   *node.Node       // nil: not open
	Log    *replog.Log      // likewise

	cfg       Config
	caller    *queue.Queue
	files     files
	listeners *listeners
	identity  replog.Identity
	metrics   *node.Metrics
	stopped   chan error
	serving   sync.WaitGroup
	once      sync.Once
	closed    error
}

// New listens and claims the data directory. Who cannot listen does not touch the data.
func New(ctx context.Context, cfg Config) (*Member, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Registry == nil {
		cfg.Registry = prometheus.NewRegistry()
	}
	l, err := listenOn(ctx, &cfg)
	if err != nil {
		return nil, err
	}
	m := &Member{cfg: cfg, listeners: l, files: shareFiles(openFiles(), l.peer == nil), stopped: make(chan error, 1)}
	if err := m.assemble(); err != nil {
		_ = m.Close() // it has not begun
		return nil, err
	}
	return m, nil
}

func (m *Member) assemble() error {
	c, l := &m.cfg, m.listeners
	c.API.Limits = m.files.limited(c.API.Limits, c.Logger)
	l.peer = m.files.bound(l.peer, c.Logger)
	var err error
	if m.identity, err = replog.Claim(c.Data, c.Name); err != nil {
		return fmt.Errorf("data directory %s: %w", c.Data, err)
	}
	if m.identity.Shards != 0 && c.Shards != 0 && c.Shards != m.identity.Shards {
		return fmt.Errorf("data directory %s was made with --shards %d, not %d: leave the flag out, or start a new cluster in another directory", c.Data, m.identity.Shards, c.Shards)
	}
	m.metrics = node.NewMetrics(c.Registry)
	m.Agents = local.NewTransport()
	m.Agents.Tracer, c.API.Exemplars = c.Node.Tracer, c.Node.Tracer != nil
	m.caller = queue.New(c.Queue, m.Agents, rmhttp.New(c.Calls)) // the first that reaches a service is asked
	if err := m.introduce(); err != nil {
		return err
	}
	c.Registry.MustRegister(collector{m})
	if l.http == nil {
		return nil
	}
	m.HTTP = l.http.Addr()
	if l.grpc != nil {
		m.GRPC = l.grpc.Addr()
	}
	c.API.Coordinator, c.API.ClusterID, c.API.Refused = m, m.ClusterID, m.metrics.Refused
	c.API.Registerer, c.API.Gatherer, c.API.Logger = c.Registry, c.Registry, c.Logger
	m.API, err = server.New(c.API)
	return err
}

// introduce makes the node's view of the cluster, and its port between nodes.
func (m *Member) introduce() error {
	c := &m.cfg
	self, err := announce(c, m.listeners, m.identity.Member)
	if err != nil {
		return fmt.Errorf("data directory %s: %w", c.Data, err)
	}
	cc := c.Cluster
	cc.Dir = c.Data
	cc.Self, cc.Hint, cc.Forwarded, cc.Relayed, cc.Logger = self, c.Join, m.metrics.Forwarded, m.metrics.Relayed, c.Logger
	if m.listeners.peer == nil {
		m.coordinator = cluster.New(cc)
		return nil
	}
	pc := c.Port
	pc.Self, pc.Logger = m.identity.Member, c.Logger
	pc.Cluster, pc.Addresses = func() string { return m.ClusterID() }, func(member string) []string { return m.Addresses(member) }
	m.Port = peer.New(m.listeners.peer, pc)
	cc.Port, cc.VerifiedPeers = m.Port, pc.TLS != nil && !pc.AcceptPlain
	m.coordinator = cluster.New(cc)
	m.metrics.CountMembers(m.CountMembers)
	if err := m.OpenBook(c.Data, c.Founders); err != nil {
		return err
	}
	handlers := m.Handlers()
	for _, call := range c.Unknown {
		delete(handlers, call)
	}
	m.Port.Handle(handlers)
	return nil
}

// Stopped gets why the API has stopped, if nobody told it to.
func (m *Member) Stopped() <-chan error { return m.stopped }

// leaveTime is what other nodes get to take over what this one leads.
const leaveTime = 3 * time.Second

// Shutdown lets requests under way finish until ctx ends, and gives up what this node leads,
// so that nothing waits for an election. Then it closes everything.
func (m *Member) Shutdown(ctx context.Context) error {
	if m.API != nil {
		m.API.Drain()
	}
	leaving, cancel := context.WithTimeout(ctx, leaveTime)
	defer cancel()
	m.Leave(leaving)
	var err error
	if m.API != nil {
		err = m.API.Shutdown(ctx)
	}
	return errors.Join(err, m.Close())
}

// Close ends the node at once, without a word to the others, and returns when nothing of it runs.
func (m *Member) Close() error {
	m.once.Do(func() {
		if m.API != nil {
			m.API.Close()
		}
		if m.coordinator != nil {
			m.coordinator.Close()
		}
		if m.Log != nil { // before the node, which its last entries still need
			m.closed = m.Log.Close()
		}
		if m.Port != nil {
			m.Port.Close()
		}
		if m.Node != nil {
			m.Node.Close()
		} else if m.caller != nil {
			m.caller.Close()
		}
		m.listeners.close()
		m.serving.Wait()
	})
	return m.closed
}
