// Package serveproc runs `assent serve` as a child process that can be killed at
// any moment, for the demo and the crash tests.
package serveproc

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/localserver"
)

// Process is one coordinator node. Its data directory and addresses stay the same across restarts.
type Process struct {
	Name    string // node name, if it is part of a Cluster
	URL     string // of the REST API
	Data    string
	binary  string
	wrapper []string // command prefix that wraps the binary
	http    string
	grpc    string
	extra   []string
	config  string // configuration file, set by Protect
	links   *Links // the network that has a proxy for this node, or nil
	cmd     *exec.Cmd
	ended   bool          // whether Kill or Terminate was called
	exited  chan struct{} // closed when the process has exited
	client  *http.Client
}

// New configures a node with the given data directory and free loopback ports, without starting it. extra
// are additional flags for `serve`.
func New(binary, data string, extra ...string) (*Process, error) {
	p := &Process{Data: data, binary: binary, extra: extra, client: &http.Client{
		Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 10 * time.Second,
	}}
	for _, addr := range []*string{&p.http, &p.grpc} {
		var err error
		if *addr, err = freeport.Address(); err != nil {
			return nil, err
		}
	}
	p.URL = "http://" + p.http
	return p, nil
}

// NewOnHost is like New, but the node serves its APIs on ports 7070 and 7071 of host. within is a command
// prefix that enters the host's network namespace.
func NewOnHost(binary, data, host string, within []string, extra ...string) *Process {
	p := &Process{Data: data, binary: binary, wrapper: within, extra: extra, client: &http.Client{
		Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 10 * time.Second,
	}}
	p.http, p.grpc = net.JoinHostPort(host, "7070"), net.JoinHostPort(host, "7071")
	p.URL = "http://" + p.http
	return p
}

// Use sets the binary for the next start.
func (p *Process) Use(binary string) { p.binary = binary }

// ExpectTLS switches URL and Get to HTTPS, for a process whose flags give it a certificate.
func (p *Process) ExpectTLS(trust *tls.Config) {
	p.URL, p.client.Transport = "https://"+p.http, &http.Transport{DisableKeepAlives: true, TLSClientConfig: trust}
}

// LogFile returns the path of the file that receives the process's output.
func (p *Process) LogFile() string { return p.Data + ".log" }

// Pid returns the ID of the running process.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Exited returns a channel that is closed when the most recently started process has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// ExitCode waits for the process to exit, and returns its exit code, or -1 if a signal terminated it.
func (p *Process) ExitCode() int {
	<-p.exited
	return p.cmd.ProcessState.ExitCode()
}

// Start starts the process with additional environment variables, and returns once it is ready.
func (p *Process) Start(ctx context.Context, env ...string) error {
	if err := p.Launch(env...); err != nil {
		return err
	}
	return p.Ready(ctx)
}

// Launch starts the process and does not wait.
func (p *Process) Launch(env ...string) error {
	logFile, err := os.OpenFile(p.LogFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer logFile.Close() // the child has its own descriptor
	args := append(slices.Clone(p.wrapper), p.binary, "serve", "--data", p.Data, "--http", p.http, "--grpc", p.grpc)
	if p.config != "" {
		args = append(args, "--config", p.config)
	}
	args = append(args, p.extra...)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = logFile, logFile
	// The container image sets ASSENT_SECURE for real nodes, not for those of a demo or a benchmark.
	inherited := slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "ASSENT_SECURE=") })
	cmd.Env = append(inherited, env...)
	cmd.SysProcAttr = attributes()
	if p.links != nil {
		if err := p.links.accept(p.Name); err != nil {
			return err
		}
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // usually killed; tests can check ExitCode
		if p.links != nil {
			p.links.refuse(p.Name)
		}
		close(exited)
	}()
	p.cmd, p.exited, p.ended = cmd, exited, false
	return nil
}

// ErrExited means that the process exited while the caller was waiting for it.
var ErrExited = errors.New("the coordinator ended instead of serving")

// Ready waits until /readyz succeeds, and the response comes from this process.
func (p *Process) Ready(ctx context.Context) error {
	var foreign error // the process then fails to listen, and exits
	for {
		if _, err := p.Get(ctx, "/readyz"); err == nil {
			if foreign = localserver.CheckListener(p.http, p.Pid()); foreign == nil {
				return nil
			}
		}
		select {
		case <-p.exited:
			return fmt.Errorf("%w; its log ends:\n%s", errors.Join(ErrExited, foreign), p.logTail())
		case <-ctx.Done():
			return fmt.Errorf("the coordinator is not ready: %w; its log ends:\n%s", errors.Join(ctx.Err(), foreign), p.logTail())
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// Kill sends SIGKILL to the process, if it is running, and waits for it to exit.
func (p *Process) Kill() {
	if p.cmd == nil {
		return
	}
	p.ended = true
	_ = p.cmd.Process.Kill() // fails only if it has already exited
	<-p.exited
}

// shutdownTimeout exceeds the duration of any graceful shutdown, since every wait in a shutdown has a timeout.
const shutdownTimeout = 45 * time.Second

// Terminate sends SIGTERM and returns the exit code. If the process has not exited after shutdownTimeout, it is
// sent SIGQUIT, which makes it dump its goroutines to its log and abort.
func (p *Process) Terminate() int {
	p.ended = true
	_ = p.cmd.Process.Signal(syscall.SIGTERM) // fails only if it has already exited
	select {
	case <-p.exited:
	case <-time.After(shutdownTimeout):
		_ = p.cmd.Process.Signal(syscall.SIGQUIT)
	}
	return p.ExitCode()
}

// Running reports whether the process is alive, even if it is paused.
func (p *Process) Running() bool {
	if p.cmd == nil {
		return false
	}
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Died reports whether the process exited without a call to Kill or Terminate.
func (p *Process) Died() bool { return p.cmd != nil && !p.ended && !p.Running() }

// Get fetches path and returns the response body. A status other than 200 is an error.
func (p *Process) Get(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.URL+path, nil)
	if err != nil {
		return nil, err
	}
	resp, err := p.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 16<<20))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s answered %d: %s", path, resp.StatusCode, body)
	}
	return body, err
}

func (p *Process) logTail() []byte {
	text, _ := os.ReadFile(p.LogFile()) // best effort
	return text[max(0, len(text)-4096):]
}

// Report returns diagnostics for a failed test: the node's metrics, its open transactions and the tail of
// its log.
func (p *Process) Report(ctx context.Context) string {
	var b strings.Builder
	for _, path := range []string{
		"/readyz", "/v1/services", "/v1/transactions?state=active", "/v1/transactions?state=preparing",
		"/v1/transactions?state=in_doubt", "/metrics",
	} {
		body, err := p.Get(ctx, path)
		fmt.Fprintf(&b, "%s: %v\n", path, err)
		for line := range strings.Lines(string(body[:min(len(body), 16<<10)])) {
			if path != "/metrics" || strings.HasPrefix(line, "assent_") && !strings.Contains(line, "_bucket{") {
				b.WriteString(line)
			}
		}
	}
	fmt.Fprintf(&b, "\nlog:\n%s", p.logTail())
	return b.String()
}

// Settled waits until every transaction has ended and no hazard or lock remains. It retries requests that
// fail, for example during an election.
func (p *Process) Settled(ctx context.Context) error {
	for {
		left, err := p.describeRemaining(ctx)
		if err == nil && left == "" {
			return nil
		}
		select {
		case <-p.exited:
			return fmt.Errorf("%w; its log ends:\n%s", ErrExited, p.logTail())
		case <-ctx.Done():
			return errors.Join(errors.New(cmp.Or(left, "it is not known whether transactions are open")), err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// describeRemaining describes the remaining transactions or locks, or returns "" if there are none.
func (p *Process) describeRemaining(ctx context.Context) (string, error) {
	left, example := 0, ""
	for _, state := range []string{"active", "preparing", "in_doubt", "hazard"} {
		body, err := p.Get(ctx, "/v1/transactions?state="+state)
		if err != nil {
			return "", err
		}
		var page struct {
			Transactions []json.RawMessage
		}
		if err := json.Unmarshal(body, &page); err != nil {
			return "", err
		}
		left += len(page.Transactions)
		if len(page.Transactions) > 0 {
			example = string(page.Transactions[0])
		}
	}
	if left > 0 {
		return fmt.Sprintf("%d transactions are still open: %s", left, example), nil
	}
	metrics, err := p.Get(ctx, "/metrics")
	if err != nil {
		return "", err
	}
	if !strings.Contains(string(metrics), "\nassent_lock_owners 0\n") { // locks on other shards outlive the transaction
		return "no transaction is open, but locks are left", nil
	}
	return "", nil
}
