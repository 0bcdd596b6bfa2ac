// Package brokertest has what the tests of message brokers share: a server process that can be killed and
// restarted, certificates, and a proxy that breaks connections.
package brokertest

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// startTimeout includes crash recovery on a busy machine.
const startTimeout = 3 * time.Minute

// Process is a server program. Its methods must not be called concurrently.
type Process struct {
	Command []string // the program and its arguments
	Env     []string // added to this process's environment
	Dir     string   // working directory
	LogFile string   // receives the output

	process *os.Process
	exited  chan struct{}
}

// Start starts the program unless it is running, and waits until ready returns nil.
func (p *Process) Start(ready func() error) error {
	if !p.Running() {
		if err := p.launch(); err != nil {
			return err
		}
	}
	timeout := time.After(startTimeout)
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, 200*time.Millisecond) {
		err := ready()
		if err == nil {
			return nil
		}
		select {
		case <-p.exited:
			return fmt.Errorf("%s exited:\n%s", p.Command[0], p.Log())
		case <-timeout:
			return fmt.Errorf("%s is not ready: %w\n%s", p.Command[0], err, p.Log())
		case <-time.After(pause):
		}
	}
}

func (p *Process) launch() error {
	log, err := os.OpenFile(p.LogFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() // the child has its own descriptor
	cmd := exec.Command(p.Command[0], p.Command[1:]...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = p.Dir, append(os.Environ(), p.Env...), attributes()
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // usually an error, because it is killed
		close(exited)
	}()
	p.process, p.exited = cmd.Process, exited
	return nil
}

// Running reports whether the program is running.
func (p *Process) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return p.process != nil
	}
}

// Signal sends a signal to the program if it is running.
func (p *Process) Signal(signal syscall.Signal) {
	if p.Running() {
		_ = p.process.Signal(signal) // fails only if it has just exited
	}
}

// Stop sends a signal that ends the program, and waits for it to exit.
func (p *Process) Stop(signal syscall.Signal) {
	if p.Running() {
		p.Signal(signal)
		<-p.exited
	}
}

// Log returns the end of the program's output.
func (p *Process) Log() string {
	text, _ := os.ReadFile(p.LogFile) // best effort
	return string(text[max(0, len(text)-4096):])
}
