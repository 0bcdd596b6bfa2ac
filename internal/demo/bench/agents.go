package bench

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// agentProcesses are the agents that run in processes of their own.
type agentProcesses struct {
	running []*agentProcess
}

type agentProcess struct {
	cmd    *exec.Cmd
	exited chan struct{}
}

// startAgent starts `assent agent KIND`, and returns when it has registered its service.
func (a *agentProcesses) startAgent(ctx context.Context, b *run, kind, service, dsn string, flags ...string) error {
	args := []string{"agent", kind, "--service", service, "--listen", "127.0.0.1:0", "--coordinator", b.coord.urls[0], "--log-level", "warn"}
	p := &agentProcess{cmd: exec.Command(b.cfg.Binary, append(args, flags...)...), exited: make(chan struct{})}
	p.cmd.Env, p.cmd.Stderr = append(os.Environ(), "ASSENT_AGENT_DSN="+dsn), os.Stderr
	if err := p.cmd.Start(); err != nil {
		return err
	}
	a.running = append(a.running, p)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_ = p.cmd.Wait() // the agent prints its own errors
		close(p.exited)
		cancel()
	}()
	err := b.awaitService(ctx, service)
	select {
	case <-p.exited:
		return fmt.Errorf("the %s agent of %s exited with code %d", kind, service, p.cmd.ProcessState.ExitCode())
	default:
		return err
	}
}

// awaitService waits until an agent has registered a service.
func (b *run) awaitService(ctx context.Context, name string) error {
	return eventually(ctx, func() error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, b.coord.urls[0]+"/v1/services/"+name, nil)
		if err != nil {
			return err
		}
		status, body, err := b.do(req, nil)
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("the agent of %s did not register: status %d: %s", name, status, body)
		}
		return err
	})
}

func (a *agentProcesses) stopAgents() {
	for _, p := range a.running {
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
		killer := time.AfterFunc(5*time.Second, func() { _ = p.cmd.Process.Kill() })
		<-p.exited
		killer.Stop()
	}
}

func (a *agentProcesses) cpuUs() (sum float64, err error) {
	for _, p := range a.running {
		us, err := cpuUs(p.cmd.Process.Pid)
		if err != nil {
			return 0, err
		}
		sum += us
	}
	return sum, nil
}

// agentPeakMiB returns the peak resident memory of the largest agent, or 0 if there is none.
func (a *agentProcesses) agentPeakMiB() (largest float64, err error) {
	for _, p := range a.running {
		mib, err := peakMiB(p.cmd.Process.Pid)
		if err != nil {
			return 0, err
		}
		largest = max(largest, mib)
	}
	return largest, nil
}
