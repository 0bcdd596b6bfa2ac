//go:build integration

package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// stripeMock is pinned here rather than in go.mod, so that users of the module do not depend on it.
// Its specification must be that of apiVersion.
const stripeMock = "github.com/stripe/stripe-mock@v0.203.0"

var (
	binDir  string // has stripe-mock, assent, and this example as stripe
	mockURL string
)

func TestMain(m *testing.M) {
	if err := withMock(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func withMock(m *testing.M) (err error) {
	if binDir, err = os.MkdirTemp("", "assent-stripe-"); err != nil {
		return err
	}
	defer os.RemoveAll(binDir)
	for _, args := range [][]string{{"install", stripeMock}, {"install", "../../cmd/assent", "."}} {
		install := exec.Command("go", args...)
		install.Env = append(os.Environ(), "GOBIN="+binDir, "CGO_ENABLED=0")
		if out, err := install.CombinedOutput(); err != nil {
			return fmt.Errorf("go %v: %w\n%s", args, err, out)
		}
	}
	address, err := freeport.Address()
	if err != nil {
		return err
	}
	// Without -https-addr, it would also serve HTTPS on every interface.
	stop, err := start(address, exec.Command(filepath.Join(binDir, "stripe-mock"), "-http-addr", address, "-https-addr", "127.0.0.1:0", "-strict-version-check"))
	if err != nil {
		return err
	}
	defer stop()
	mockURL = "http://" + address
	m.Run()
	return nil
}

// start runs a server and returns when it listens on address.
func start(address string, cmd *exec.Cmd) (stop func(), err error) {
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	running, exited := context.WithCancel(context.Background())
	go func() {
		_ = cmd.Wait() // it is killed
		exited()
	}()
	stop = func() {
		_ = cmd.Process.Kill() // fails only if it has exited
		<-running.Done()
	}
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(10 * time.Millisecond) {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			return stop, conn.Close()
		}
		if running.Err() != nil || time.Now().After(deadline) {
			stop()
			return nil, fmt.Errorf("%s does not listen: %w", cmd.Path, err)
		}
	}
}
