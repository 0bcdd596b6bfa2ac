package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/alecthomas/kong"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/heapfloor"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/console"
	"github.com/assent-tx/assent/internal/node/server"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
)

// serveCmd is `assent serve`.
type serveCmd struct {
	config.Serve
	CheckStart bool `hidden:""` // see serve_restart.go
}

// Run serves until it receives a signal, or until the replicated log or the API fails. It restarts the process when the
// cluster grows.
func (c *serveCmd) Run(ctx context.Context, std *streams, parsed *kong.Context) error {
	if c.CheckStart {
		return c.checkStart(parsed, std.out)
	}
	restart := c.newRestarter(parsed)
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	signals := make(chan os.Signal, 1) // unlike ctx, this still shows after stop whether a signal has arrived
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	defer signal.Stop(signals)
	log := newLogger(std.err, c.LogFormat, c.LogLevel)
	for _, note := range c.Notes {
		log.Warn(note)
	}
	go heapfloor.Keep(ctx, heapfloor.Node)
	addSyncThread()

	hosts, err := c.hosts(log)
	if err != nil {
		return err
	}
	guards, err := c.agentGuards(log)
	if err != nil {
		return err
	}
	// Bind the listeners first: a process that cannot listen must not touch the data directory.
	profiles, err := c.profiles(ctx, hosts, log)
	if err != nil {
		return err
	}
	defer profiles.close()
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	cfg, err := c.securedConfig(hosts, registry, std.err, log)
	if err != nil {
		return err
	}
	agents := c.nodeAgents()
	if slices.Equal(parsed.Args, os.Args[1:]) { // otherwise the command runs inside another program
		cfg.Cluster.CheckRestart = func(ctx context.Context) error { return restart.check(ctx, &cfg, agents) }
	}
	cfg.MemoryBytes = c.limitMemory(log)
	cfg.Cluster.AgentsDown = agents.down
	cfg.API.AgentsStarted, cfg.API.LocalCommitsOff = agents.started, agents.localCommitsOff
	cfg.Node.Tracer = newTracer(ctx, "assent", c.Node, log)
	defer cfg.Node.Tracer.Close()
	logFailed := make(chan error, 1)
	cfg.Log.OnFatal = func(err error) { logFailed <- err }
	node, err := node.New(ctx, cfg)
	if err != nil {
		return err
	}
	defer refreshIssuerKeys(ctx, cfg.API.Logins.Identities)()
	c.warnIfUnprotected(log)
	go profiles.serve()
	if err := node.Open(ctx); err != nil {
		if ctx.Err() != nil {
			return nil // interrupted while waiting for other nodes
		}
		return err
	}
	log.Info("serving", "http", node.HTTP.String(), "grpc", addressOf(node.GRPC), "data", c.Data,
		"node", c.Node, "version", version(), "protection", cfg.Protection)
	if !c.NoConsole {
		log.Info("console", "url", strings.TrimSuffix(cmp.Or(c.AdvertiseHTTP, node.URL()), "/")+console.Path)
	}
	stopAgents := c.startAgents(ctx, agents, node.URL(), guards, node.Agents, registry, log)
	defer stopAgents(nil)

	select {
	case <-ctx.Done():
		signal.Stop(signals)
		stop() // a second signal now terminates the process immediately
		log.Info("shutting down: waiting for in-flight requests", "within", c.ShutdownTimeout)
	case <-node.Driver.Outgrown():
		if err := storeGrowth(ctx, node, func() { stopAgents(agentlink.ErrRestarting) }, logFailed, log); err != nil {
			return &exitError{exitUnknown, err}
		}
		cfg.Node.Tracer.Close()
		stop()
		return restart.exec(signals, log)
	case err := <-node.Stopped():
		_ = node.Close() // report the original error
		return fmt.Errorf("the API stopped: %w", err)
	case err := <-logFailed:
		// The disk may be hung, so do not close anything that could block on it. Everything durable is
		// recovered at the next start.
		node.API.Close()
		return &exitError{exitUnknown, fmt.Errorf("the log failed: %w", err)}
	}
	stopAgents(nil) // first, because they deregister through this node
	shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.ShutdownTimeout)
	defer cancel()
	if err := node.Shutdown(shutdownCtx); err != nil {
		return err
	}
	log.Info("ended")
	return nil
}

// securedConfig returns the node's configuration, with everything that comes from the files that its settings name.
func (c *serveCmd) securedConfig(
	hosts *server.Hosts, registry *prometheus.Registry, logOutput io.Writer, log *slog.Logger,
) (node.Config, error) {
	files := newWatchedFiles(registry, log)
	cfg, err := c.nodeConfig(hosts, files, registry, log)
	if err != nil {
		return cfg, err
	}
	if err := c.configureAuth(&cfg.API, files, logOutput, log); err != nil {
		return cfg, err
	}
	if err := addTLS(&cfg, &c.Serve, files); err != nil {
		return cfg, err
	}
	if err := c.protectAgents(&cfg); err != nil {
		return cfg, err
	}
	files.watchAgents(c.Agents)
	return cfg, nil
}

func addressOf(a net.Addr) string {
	if a == nil {
		return "none"
	}
	return a.String()
}

func newLogger(w io.Writer, format, level string) *slog.Logger {
	var l slog.Level
	if err := l.UnmarshalText([]byte(strings.ToUpper(level))); err != nil {
		l = slog.LevelInfo // unreachable: the flag accepts only valid levels
	}
	options := &slog.HandlerOptions{Level: l}
	if format == "json" {
		return slog.New(slog.NewJSONHandler(w, options))
	}
	return slog.New(slog.NewTextHandler(w, options))
}
