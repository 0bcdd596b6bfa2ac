package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/alecthomas/kong"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/fault/failpoint"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/participant"
)

// When a cluster grows, all nodes restart together from whatever is on their disks. So each node first runs its own
// command line with --check-start. That process reads the files, prints a startReport and exits.

// startReport describes what a process has started with.
type startReport struct {
	Version  string            `json:"version"`
	Settings map[string][]byte `json:"settings"` // a hash of each value, because some are secret
}

// startReport must be called before the agents' settings are completed.
func (c *serveCmd) startReport(parsed *kong.Context) (startReport, error) {
	values := map[string]any{"agents": c.Agents}
	for _, flag := range parsed.Selected().Flags {
		values[flag.Name] = flag.Target.Interface()
	}
	delete(values, "check-start")
	for _, s := range c.Agents {
		values["dsn-file of "+s.Service] = s.MaskedFileDSN() // a running agent follows only the file's password
	}
	report := startReport{Version: fmt.Sprintf("%s (record level %d)", version(), txn.Level), Settings: map[string][]byte{}}
	for name, value := range values {
		hash := sha256.New()
		if err := json.NewEncoder(hash).Encode(value); err != nil {
			return report, fmt.Errorf("setting %s: %w", name, err)
		}
		report.Settings[name] = hash.Sum(nil)
	}
	return report, nil
}

// checkStart is `assent serve --check-start`. It neither listens nor opens the data directory.
func (c *serveCmd) checkStart(parsed *kong.Context, out io.Writer) error {
	report, err := c.startReport(parsed)
	if err != nil {
		return err
	}
	log := slog.New(slog.DiscardHandler)
	hosts, err := c.hosts(log)
	if err != nil {
		return err
	}
	if _, err := c.securedConfig(hosts, prometheus.NewRegistry(), io.Discard, log); err != nil {
		return err
	}
	for _, s := range c.Agents { // the parser has read their DSNs and operations
		if _, err = s.TLS(log); err == nil {
			_, err = s.Trust().Handler(s.Service, nil, participant.Limits{}, log)
		}
		if err != nil {
			return fmt.Errorf("agent of %s: %w", s.Service, err)
		}
	}
	return json.NewEncoder(out).Encode(report)
}

// restarter starts this process again.
type restarter struct {
	binary  string
	env     []string // as at the start: tracing changes some variables
	started startReport
	err     error // why binary or started is unknown
}

func (c *serveCmd) newRestarter(parsed *kong.Context) *restarter {
	r := &restarter{env: os.Environ()}
	if r.started, r.err = c.startReport(parsed); r.err == nil {
		r.binary, r.err = os.Executable()
	}
	return r
}

// check returns an error unless a restart would lead to the same node, whose configuration is cfg, with the same agents.
func (r *restarter) check(ctx context.Context, cfg *node.Config, agents nodeAgents) error {
	if r.err != nil {
		return r.err
	}
	if err := checkReachableAfterRestart(cfg); err != nil {
		return err
	}
	var problem bytes.Buffer
	trial := exec.CommandContext(ctx, r.binary, slices.Insert(slices.Clone(os.Args[1:]), 1, "--check-start")...) //nolint:gosec // our own
	trial.Env, trial.Stderr, trial.WaitDelay = r.env, &problem, time.Second
	var next startReport
	out, err := trial.Output()
	if err == nil {
		err = json.Unmarshal(out, &next)
	}
	line, _, _ := bytes.Cut(bytes.TrimPrefix(problem.Bytes(), []byte("assent: ")), []byte("\n"))
	switch {
	case err != nil && ctx.Err() != nil:
		return errors.New("reading its files did not finish in time: allow the request more time, and replace any pipe with a file")
	case err != nil && bytes.Contains(line, []byte("--check-start")):
		return fmt.Errorf("%s has been replaced by an older version", r.binary)
	case err != nil && len(line) > 0:
		return fmt.Errorf("%s would not start: %.1000s", r.binary, line)
	case err != nil:
		return fmt.Errorf("%s would not start: %w", r.binary, err)
	case next.Version != r.started.Version:
		return fmt.Errorf("it runs version %s, but %s is now version %s", r.started.Version, r.binary, next.Version)
	}
	for _, name := range slices.Sorted(maps.Keys(r.started.Settings)) {
		if !bytes.Equal(r.started.Settings[name], next.Settings[name]) {
			return fmt.Errorf("the setting %q has changed since the node started: undo that, or restart the node first", name)
		}
	}
	return agents.checkRestart(ctx)
}

// checkReachableAfterRestart finds the problems that do not stop a start, but that break new connections.
func checkReachableAfterRestart(cfg *node.Config) error {
	for _, address := range []string{cfg.HTTP, cfg.GRPC, cfg.Peer} {
		if _, port, err := net.SplitHostPort(address); err == nil && (port == "0" || port == "") {
			return fmt.Errorf("it listens on %s, and would get another port", address)
		}
	}
	for _, flag := range slices.Sorted(maps.Keys(cfg.Cluster.Files)) {
		if err := cfg.Cluster.Files[flag](); err != nil {
			return fmt.Errorf("%s: %w", flag, err)
		}
	}
	for _, use := range []string{"peer", "api", "participant"} {
		if current := cfg.Cluster.Certificates[use]; current != nil && time.Now().After(current().Expires) {
			return fmt.Errorf("its %s certificate has expired", use)
		}
	}
	return nil
}

// stopGrace is how long a restart waits for the node and its agents to stop, once the growth is stored.
const stopGrace = 200 * time.Millisecond

// storeGrowth converts an outgrown node's directory, and stops the node and its agents. A signal does not interrupt it.
//
// A frozen database blocks its agent's stop, and also the node's, which waits for calls to that agent. Both are abandoned
// after stopGrace, so the caller must end or replace the process. That ends their goroutines and connections before any
// successor starts, just like a crash, from which nodes and agents recover anyway.
func storeGrowth(ctx context.Context, n grownNode, stopAgents func(), logFailed <-chan error, log *slog.Logger) error {
	stored, stopped := make(chan error, 1), make(chan struct{})
	go func() {
		defer close(stopped)
		var agents sync.WaitGroup
		agents.Go(stopAgents)
		stored <- n.StoreGrowth(context.WithoutCancel(ctx))
		_ = n.Close() // only closing the log can fail, and StoreGrowth has done that or failed
		agents.Wait()
	}()
	var err error
	select {
	case err = <-stored:
	case err = <-logFailed: // the disk may be hung
		return fmt.Errorf("the log failed: %w", err)
	}
	select {
	case <-stopped:
	case <-time.After(stopGrace):
		log.Info("not waiting any longer for the node and its agents to stop")
	}
	return err
}

// grownNode is the part of a node that storeGrowth uses.
type grownNode interface {
	StoreGrowth(ctx context.Context) error
	Close() error
}

// exec replaces the process, which keeps its id, so a service manager sees no exit. It returns nil instead if a signal has
// arrived on signals, which must be the last channel that receives any.
func (r *restarter) exec(signals chan os.Signal, log *slog.Logger) error {
	failpoint.Here("grow:before-exec")
	signal.Stop(signals) // from here on, a signal ends the process
	if len(signals) > 0 {
		log.Info("ended")
		return nil
	}
	log.Info("restarting")
	return fmt.Errorf("restart %s: %w", r.binary, syscall.Exec(r.binary, os.Args, r.env)) //nolint:gosec // our own command line
}
