package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os/signal"
	"strings"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/console"
)

// serveCmd is `assent serve`.
type serveCmd struct {
	config.Serve
}

// Run serves until it receives a signal, or until the replicated log or the API fails.
func (c *serveCmd) Run(ctx context.Context, std *streams) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	log := newLogger(std.err, c.LogFormat, c.LogLevel)
	for _, note := range c.Notes {
		log.Warn(note)
	}
	go keepHeapFloor(ctx)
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
	files := newWatchedFiles(registry, log)
	cfg, err := c.nodeConfig(hosts, files, registry, log)
	if err != nil {
		return err
	}
	if err := c.configureAuth(&cfg.API, files, std.err, log); err != nil {
		return err
	}
	if err := addTLS(&cfg, &c.Serve, files); err != nil {
		return err
	}
	if err := c.protectAgents(&cfg); err != nil {
		return err
	}
	cfg.MemoryBytes = c.limitMemory(log)
	files.watchAgents(c.Agents)
	agents := c.nodeAgents()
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
	defer stopAgents()

	select {
	case <-ctx.Done():
		stop() // a second signal now terminates the process immediately
		log.Info("shutting down: waiting for in-flight requests", "within", c.ShutdownTimeout)
	case err := <-node.Stopped():
		_ = node.Close() // report the original error
		return fmt.Errorf("the API stopped: %w", err)
	case err := <-logFailed:
		// The disk may be hung, so do not close anything that could block on it. Everything durable is
		// recovered at the next start.
		node.API.Close()
		return &exitError{exitUnknown, fmt.Errorf("the log failed: %w", err)}
	}
	stopAgents() // first, because they deregister through this node
	shutdownCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.ShutdownTimeout)
	defer cancel()
	if err := node.Shutdown(shutdownCtx); err != nil {
		return err
	}
	log.Info("ended")
	return nil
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
