package main

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/node/rm/local"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// nodeAgents are the agents that run inside a node, in the order of its configuration.
type nodeAgents []*agent.Supervisor

func (c *serveCmd) nodeAgents() (agents nodeAgents) {
	for _, s := range c.Agents {
		agents = append(agents, agent.NewSupervisor(s))
	}
	return agents
}

// down returns the agents that are not serving.
func (agents nodeAgents) down() (list []wire.AgentDown) {
	for _, a := range agents {
		if outage, down := a.Outage(); down {
			list = append(list, wire.AgentDown(outage))
		}
	}
	return list
}

func (agents nodeAgents) started() bool {
	return !slices.ContainsFunc(agents, func(a *agent.Supervisor) bool { return !a.Started() })
}

func (agents nodeAgents) localCommitsOff() bool {
	return slices.ContainsFunc(agents, (*agent.Supervisor).LocalCommitsOff)
}

// checkRestart checks all agents in parallel, and returns the error of the first that could not start again.
func (agents nodeAgents) checkRestart(ctx context.Context) error {
	errs := make([]error, len(agents))
	var all sync.WaitGroup
	for i, a := range agents {
		all.Go(func() { errs[i] = a.CheckRestart(ctx) })
	}
	all.Wait()
	return cmp.Or(errs...)
}

// startAgents runs the configured agents in this process until ctx is done or stop is called. stop waits
// for them to exit.
//
// This node calls the agents directly, without a connection; other nodes use the agents' listeners. An agent
// that fails to start or exits early is restarted, and the coordinator keeps running.
func (c *serveCmd) startAgents(
	ctx context.Context, agents nodeAgents, self string, guards []guard,
	here *local.Transport, registry *prometheus.Registry, log *slog.Logger,
) (stop func(cause error)) {
	var services []string
	for _, s := range c.Agents {
		services = append(services, s.Service)
	}
	if err := here.RecordAgents(c.Data, services); err != nil {
		log.Warn("cannot record this node's agents; the status may not warn after a restart without them", "error", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	for i, s := range c.Agents {
		switch {
		case s.OwnNode != nil && s.OwnNode.TLS != nil: // use TLS even while the node also accepts plaintext
			s.OwnNode.Endpoints = []string{strings.Replace(self, "http:", "https:", 1)}
		case s.OwnNode != nil:
			s.OwnNode.Endpoints = []string{self}
		case s.Coordinator == "":
			s.Coordinator = self
		}
		s.Advertise = advertisedInNode(s, c.urlForPeers())
		s.Zone = cmp.Or(strings.TrimSpace(s.Zone), c.Zone)
		process := agent.Process{Registry: registry, Private: c.Identities != "", Logger: log, Guard: traced(guards[i], s.Service, here.Tracer)}
		running.Go(func() {
			agents[i].Run(ctx, process, func(a *agent.Server) (detach func()) {
				here.Serve(a.Host, local.New(s.Service, a.Resource(), log))
				return func() { here.Serve(a.Host, nil) }
			})
		})
	}
	return func(cause error) {
		cancel(cause)
		running.Wait()
	}
}

// advertisedInNode returns the agent's --advertise. One that listens on all addresses gets the host of its node's
// URL, so that every node can have the same list of agents.
func advertisedInNode(s *agent.Settings, nodeURL string) string {
	_, port, err := net.SplitHostPort(s.Listen)
	everywhere := err == nil && port != "0" && !namesHost(s.Listen)
	node, err := url.Parse(nodeURL)
	if s.Advertise != "" || !everywhere || err != nil || node.Hostname() == "" {
		return s.Advertise
	}
	scheme := "http://"
	if s.TLSCert != "" {
		scheme = "https://"
	}
	return scheme + net.JoinHostPort(node.Hostname(), port)
}

// urlForPeers returns a URL with a host at which the other nodes reach this one. It is empty if the settings name none.
func (c *serveCmd) urlForPeers() string {
	onOtherMachines := c.Peer != "" && !config.OnLoopback(c.Peer)
	if c.AdvertiseHTTP != "" || !namesHost(c.HTTP) || config.OnLoopback(c.HTTP) && onOtherMachines {
		return c.AdvertiseHTTP
	}
	return "http://" + c.HTTP
}
