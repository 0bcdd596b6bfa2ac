package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/cluster"
	"github.com/assent-tx/assent/internal/node/expiry"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestCheckStartReadsTheFilesAndOpensNothing(t *testing.T) {
	dir := t.TempDir()
	file, data := filepath.Join(dir, "assent.yaml"), filepath.Join(dir, "data")
	check := func(settings string) (int, string, string) {
		testkit.NoError(t, os.WriteFile(file, []byte(settings), 0o600))
		return assent(t, "", "serve", "--check-start", "--data", data, "--config", file)
	}
	const agent = "  - %[1]s: {service: %[1]s, dsn: '%s://app:secret@127.0.0.1:1%s'%s}\n"
	all := "agents:\n" + fmt.Sprintf(agent, "postgres", "postgres", "/db", "") + fmt.Sprintf(agent, "mysql", "mysql", "/db", "") +
		fmt.Sprintf(agent, "redis", "redis", "", "") + fmt.Sprintf(agent, "kafka", "kafka", "?sasl=scram-sha-512", "") +
		fmt.Sprintf(agent, "nats", "nats", "", "") + fmt.Sprintf(agent, "rabbitmq", "amqp", "", "")
	code, first, problem := check(all)
	if _, again, _ := check(all); code != exitOK || again != first || strings.Contains(first, "secret") {
		t.Errorf("exit code %d, %s; want two equal reports without a password:\n%s%s", code, problem, first, again)
	}
	if _, changed, _ := check(strings.Replace(all, "/db", "/other", 1)); changed == first {
		t.Error("the report does not show an agent's new DSN")
	}
	withDSNFile := func(dsn string) string {
		name := filepath.Join(dir, "dsn")
		testkit.NoError(t, os.WriteFile(name, []byte(dsn), 0o600))
		_, report, _ := check("agents:\n  - postgres: {service: db, dsn-file: " + name + "}")
		return report
	}
	started := withDSNFile("postgres://app:one@127.0.0.1:1/db")
	if withDSNFile("postgres://app:two@127.0.0.1:1/db") != started || withDSNFile("postgres://app:one@127.0.0.1:1/other") == started {
		t.Error("the report must show another database in a DSN's file, but not a rotated password")
	}
	for _, settings := range []string{
		"identities: absent",
		"tls-cert: absent\ntls-key: absent",
		"agents:\n" + fmt.Sprintf(agent, "postgres", "postgres", "/db", ", operations: absent"),
		"agents:\n" + fmt.Sprintf(agent, "redis", "redis", "", ", service-key-file: absent"),
		"agents:\n" + fmt.Sprintf(agent, "redis", "redis", "", ", tls-cert: absent, tls-key: absent"),
	} {
		if code, _, problem := check(settings); code == exitOK || !strings.Contains(problem, "absent") {
			t.Errorf("%s: exit code %d, %q; want the name of the missing file", settings, code, problem)
		}
	}
	if _, err := os.Stat(data); err == nil {
		t.Error("the data directory was created")
	}
}

func TestRestartMustLeaveTheNodeReachable(t *testing.T) {
	expired := func() expiry.Certificate { return expiry.Certificate{Expires: time.Now().Add(-time.Hour)} }
	for want, cfg := range map[string]*node.Config{
		"another port":                 {HTTP: "127.0.0.1:0"},
		"peer certificate has expired": {Cluster: cluster.Config{Certificates: map[string]func() expiry.Certificate{"peer": expired}}},
		"--peer-ca":                    {Cluster: cluster.Config{Files: map[string]func() error{"--peer-ca": func() error { return os.ErrInvalid }}}},
	} {
		if err := checkReachableAfterRestart(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestSignalPreventsTheRestart(t *testing.T) {
	r, log := &restarter{binary: filepath.Join(t.TempDir(), "absent")}, slog.New(slog.DiscardHandler)
	signals := make(chan os.Signal, 1)
	if err := r.exec(signals, log); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without a signal: %v, want an attempt to run the binary", err)
	}
	signals <- syscall.SIGTERM
	testkit.NoError(t, r.exec(signals, log))
}

// stuckNode stores its growth with the given result, and does not close until it is released.
type stuckNode struct {
	stored   error
	released chan struct{}
}

func (n stuckNode) StoreGrowth(context.Context) error { return n.stored }

func (n stuckNode) Close() error {
	<-n.released
	return nil
}

func TestGrowthAbandonsWhatDoesNotStop(t *testing.T) {
	for _, want := range []error{nil, os.ErrPermission} {
		n := stuckNode{want, make(chan struct{})}
		if err := storeGrowth(t.Context(), n, func() { <-n.released }, nil, slog.New(slog.DiscardHandler)); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		close(n.released)
	}
}
