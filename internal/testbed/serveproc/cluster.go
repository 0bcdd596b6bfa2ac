package serveproc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// Cluster is a coordinator of several nodes, connected by a network that supports fault injection.
type Cluster struct {
	Nodes []*Process
	Links *Links

	cgroups []string // the directories that LimitCPU created
}

// NewCluster configures nodes n1, n2, ... with their data under dir, without starting them. extra are
// additional flags for every node.
func NewCluster(binary, dir string, nodes int, extra ...string) (*Cluster, error) {
	return newCluster(&Cluster{Links: NewLinks()}, binary, dir, nodes, extra)
}

// NewPlainCluster is like NewCluster, but without fault injection: Links is nil, and the nodes connect
// to each other directly.
func NewPlainCluster(binary, dir string, nodes int, extra ...string) (*Cluster, error) {
	return newCluster(&Cluster{}, binary, dir, nodes, extra)
}

func newCluster(c *Cluster, binary, dir string, nodes int, extra []string) (*Cluster, error) {
	var initialMembers, listen []string
	for i := range nodes {
		name := fmt.Sprint("n", i+1)
		own, err := freeport.Address()
		if err != nil {
			return nil, err
		}
		dialled := own
		if c.Links != nil {
			if dialled, err = c.Links.Listen(name, own); err != nil {
				return nil, err
			}
		}
		listen, initialMembers = append(listen, own), append(initialMembers, name+"="+dialled)
	}
	for i := range nodes {
		name := fmt.Sprint("n", i+1)
		flags := []string{"--node", name}
		if nodes > 1 { // a sole founder with a peer port would first listen for former peers
			flags = append(flags, "--peer", listen[i], "--cluster", strings.Join(initialMembers, ","))
		}
		p, err := New(binary, filepath.Join(dir, name), append(flags, extra...)...)
		if err != nil {
			return nil, err
		}
		p.Name, p.links = name, c.Links
		c.Nodes = append(c.Nodes, p)
	}
	return c, nil
}

// Start starts every node and returns when all are ready.
func (c *Cluster) Start(ctx context.Context, env ...string) error {
	for _, n := range c.Nodes {
		if err := n.Launch(env...); err != nil {
			return err
		}
	}
	return c.Ready(ctx)
}

// Ready waits until every node is ready.
func (c *Cluster) Ready(ctx context.Context) error {
	for _, n := range c.Nodes {
		if err := n.Ready(ctx); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
	}
	return nil
}

// Close kills every node, removes their cgroups and closes the network.
func (c *Cluster) Close() {
	for _, n := range c.Nodes {
		n.Kill()
	}
	for _, dir := range c.cgroups {
		_ = os.Remove(dir) // its only process has exited, and an empty cgroup limits nothing
	}
	if c.Links != nil {
		c.Links.Close()
	}
}

// URLs returns the REST URLs of all nodes.
func (c *Cluster) URLs() []string {
	var list []string
	for _, n := range c.Nodes {
		list = append(list, n.URL)
	}
	return list
}

// Others returns all nodes except but.
func (c *Cluster) Others(but *Process) []*Process {
	var list []*Process
	for _, n := range c.Nodes {
		if n != but {
			list = append(list, n)
		}
	}
	return list
}

// Health fetches the node's /healthz response.
func (p *Process) Health(ctx context.Context) (*rest.HealthResponse, error) {
	body, err := p.Get(ctx, "/healthz")
	if err != nil {
		return nil, err
	}
	h := &rest.HealthResponse{}
	return h, rest.DecodeResponse(body, h)
}

const healthTimeout = 300 * time.Millisecond

// healths returns the health of each node, or nil for one that does not respond within healthTimeout.
func (c *Cluster) healths(ctx context.Context) []*rest.HealthResponse {
	ctx, cancel := context.WithTimeout(ctx, healthTimeout)
	defer cancel()
	list := make([]*rest.HealthResponse, len(c.Nodes))
	var all sync.WaitGroup
	for i, n := range c.Nodes {
		all.Go(func() {
			if h, err := n.Health(ctx); err == nil {
				list[i] = h
			}
		})
	}
	all.Wait()
	return list
}

// Leader returns the responding node that leads the shard in the highest term, or nil if there is none.
func (c *Cluster) Leader(ctx context.Context, shard uint32) *Process {
	var leader *Process
	term := uint64(0)
	for i, h := range c.healths(ctx) {
		if h == nil || int(shard) >= len(h.Shards) {
			continue
		}
		if s := h.Shards[shard]; s.Leading && s.Term > term {
			leader, term = c.Nodes[i], s.Term
		}
	}
	return leader
}

// AwaitLeader waits until a node other than but leads the shard, and returns it.
func (c *Cluster) AwaitLeader(ctx context.Context, shard uint32, but *Process) (*Process, error) {
	for {
		if leader := c.Leader(ctx, shard); leader != nil && leader != but {
			return leader, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("shard %d has no leader: %w", shard, ctx.Err())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// Appends returns the number of entries that all shards have applied, and the sum of the shards' Raft terms. It does
// not read the metrics, because a scrape makes the nodes call each other.
func (c *Cluster) Appends(ctx context.Context) (entries, terms uint64, err error) {
	latest := map[uint32]rest.ShardHealth{}
	for _, n := range c.Nodes {
		h, err := n.Health(ctx)
		if err != nil {
			return 0, 0, fmt.Errorf("%s: %w", n.Name, err)
		}
		for _, s := range h.Shards {
			if s.Applied > latest[s.Shard].Applied {
				latest[s.Shard] = s
			}
		}
	}
	for _, s := range latest {
		entries, terms = entries+s.Applied, terms+s.Term
	}
	return entries, terms, nil
}

// Converged waits until every node has applied the same entries of every shard.
func (c *Cluster) Converged(ctx context.Context) error {
	for {
		var applied []string
		equal := true
		for i, h := range c.healths(ctx) {
			text := fmt.Sprint(c.Nodes[i].Name, " does not answer")
			if h != nil {
				text = ""
				for _, s := range h.Shards {
					text += fmt.Sprintf("shard %d: %d; ", s.Shard, s.Applied)
				}
			}
			applied = append(applied, text)
			equal = equal && h != nil && text == applied[0]
		}
		if equal {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the nodes have not applied the same: %q", applied)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// Settled waits until every node reports no open transaction, no held lock and no hazard. It fails if any
// remain when ctx is done.
func (c *Cluster) Settled(ctx context.Context) error {
	var errs []error
	for _, n := range c.Nodes {
		for {
			left, err := n.describeOpen(ctx)
			if err == nil && left == "" {
				break
			}
			if ctx.Err() == nil {
				select {
				case <-ctx.Done():
				case <-time.After(50 * time.Millisecond):
				}
				continue
			}
			errs = append(errs, fmt.Errorf("%s: %s %w", n.Name, left, err))
			break
		}
	}
	return errors.Join(errs...)
}

// describeOpen describes the transactions, hazards or locks that the node reports, or returns "" if there are none.
func (p *Process) describeOpen(ctx context.Context) (string, error) {
	for _, path := range []string{
		"/v1/transactions?state=active", "/v1/transactions?state=preparing", "/v1/transactions?state=in_doubt",
		"/v1/transactions?state=hazard", "/v1/locks",
	} {
		body, err := p.Get(ctx, path)
		if err != nil {
			return path, err
		}
		var page struct{ Transactions, Locks []json.RawMessage }
		if err := json.Unmarshal(body, &page); err != nil {
			return path, err
		}
		if list := append(page.Transactions, page.Locks...); len(list) > 0 {
			return fmt.Sprintf("%s: %d left, such as %s", path, len(list), list[0]), nil
		}
	}
	return "", nil
}

// LogText returns the node's entire log.
func (p *Process) LogText() string {
	text, _ := os.ReadFile(p.LogFile()) // best effort
	return string(text)
}
