//go:build integration

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/test/support/natstest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/rabbittest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestNATSGuide(t *testing.T) {
	t.Parallel()
	runBrokerGuide(t, "docs/guides/nats.md", "127.0.0.1:4222", natstest.Start(t).Address)
}

func TestRabbitMQGuide(t *testing.T) {
	t.Parallel()
	server := rabbittest.Start(t)
	runBrokerGuide(t, "docs/guides/rabbitmq.md", "127.0.0.1:5672", server.Address)

	// The guide's queue must keep a message on which its consumer crashes again and again.
	admin := server.Channel(t, "%2F")
	testkit.NoError(t, admin.PublishWithContext(t.Context(), "orders", "paid", false, false, amqp.Publishing{MessageId: "fatal"}))
	crashes := 0
	publishtest.Poller.Eventually(t, func() error {
		for {
			consumer := server.Channel(t, "%2F")
			_, delivered, err := consumer.Get("billing", false)
			testkit.NoError(t, errors.Join(err, consumer.Close()))
			if !delivered {
				break
			}
			if crashes++; crashes > 100 {
				t.Fatal("the queue has no delivery limit")
			}
		}
		m, _, err := admin.Get("billing.dead", true)
		if testkit.NoError(t, err); m.MessageId != "fatal" {
			return fmt.Errorf("after %d crashes, the message is in neither queue", crashes)
		}
		return nil
	})
}

// runBrokerGuide builds a guide's consumer and runs its commands in one shell, changing only the ports.
func runBrokerGuide(t *testing.T, page, defaultAddress, address string) {
	dir := t.TempDir()
	api, grpc := porttest.Address(t), porttest.Address(t)
	adapt := strings.NewReplacer(
		"make build\n", "", // both programs are built below
		"scripts/go.sh build -o bin/billing ./billing\n", "",
		"assent serve", "assent serve --http "+api+" --grpc "+grpc,
		"127.0.0.1:7070", api,
		defaultAddress, address,
	).Replace
	program := filepath.Join(dir, "main.go")
	if err := os.WriteFile(program, []byte(adapt(blocks(t, page, "go", "package main")[0])), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", filepath.Join(dir, "bin", "billing"), program).CombinedOutput(); err != nil {
		t.Fatalf("build the consumer: %v\n%s", err, out)
	}
	if err := os.Symlink(must(t, released), filepath.Join(dir, "bin", "assent")); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	shell := exec.CommandContext(ctx, "bash", "-c", "set -euo pipefail\n"+adapt(strings.Join(blocks(t, page, "", ""), "\n"))+"wait")
	shell.Dir, shell.Env = dir, append(os.Environ(), "ASSENT_URL=http://"+api)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that its children can be killed with it
	shell.Cancel = func() error { return syscall.Kill(-shell.Process.Pid, syscall.SIGKILL) }
	shell.WaitDelay = time.Second
	out, err := shell.CombinedOutput()
	if err != nil {
		if shell.Process != nil {
			_ = shell.Cancel()
		}
		t.Fatalf("%v\n%s", err, out)
	}
	checkGuideOutput(t, page, out, `"state":"committed"`, `"reason":"ACTION_REFUSED"`)
}

// checkGuideOutput checks that out contains the lines that a guide shows, perhaps inside JSON strings, and the other texts.
func checkGuideOutput(t *testing.T, page string, out []byte, others ...string) {
	t.Helper()
	plain := strings.ReplaceAll(string(out), `\`, "")
	for _, want := range append(strings.Split(blocks(t, page, "text", "")[0], "\n"), others...) {
		if !strings.Contains(plain, want) {
			t.Fatalf("%q is missing from the output:\n%s", want, out)
		}
	}
}
