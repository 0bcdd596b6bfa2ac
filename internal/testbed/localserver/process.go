package localserver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/assent-tx/assent/internal/protocol/backoff"
)

// startTimeout allows for crash recovery, or for a JVM, on a heavily loaded machine.
const startTimeout = 5 * time.Minute

// ErrExited means that a program exited before it was ready.
var ErrExited = errors.New("exited")

// Process is a program that can be killed and started again. Its methods must not be called concurrently.
type Process struct {
	Command []string // the program and its arguments
	Env     []string // added to this process's environment, from which Assent's own variables are removed
	Dir     string   // the working directory
	LogFile string   // receives the output
	Address string   // 127.0.0.1:port, for clients; if it is set, Start checks that no other program listens there

	user         *account       // nil means the current user
	orphanSignal syscall.Signal // ends the program if this process dies, where that is supported; 0 means SIGKILL
	process      *os.Process
	exited       chan struct{}
}

// Start starts the program unless it is running, and waits until ready returns nil.
func (p *Process) Start(ctx context.Context, ready func(context.Context) error) error {
	if !p.Running() {
		if err := p.launch(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	name := filepath.Base(p.Command[0])
	policy := backoff.Of(10*time.Millisecond, 100*time.Millisecond)
	var foreign error // the program then fails to listen, and exits
	for delay := policy.First; ; delay = policy.Next(delay) {
		err := ready(ctx)
		if err == nil {
			if foreign = CheckListener(p.Address, p.process.Pid); foreign == nil {
				return nil
			}
			err = foreign
		}
		select {
		case <-p.exited:
			return fmt.Errorf("%s %w; its log ends:\n%s", name, errors.Join(ErrExited, foreign), p.Log())
		case <-ctx.Done():
			return fmt.Errorf("%s is not ready: %w: %w; its log ends:\n%s", name, ctx.Err(), err, p.Log())
		case <-time.After(delay):
		}
	}
}

// Cmd returns a command with the program's directory, environment and user.
func (p *Process) Cmd(ctx context.Context, command ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	inherited := slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "ASSENT_") })
	cmd.Dir, cmd.Env, cmd.SysProcAttr = p.Dir, append(inherited, p.Env...), p.attributes()
	cmd.Cancel = func() error { return killGroup(cmd.Process) }
	return cmd
}

func (p *Process) launch() error {
	log, err := os.OpenFile(p.LogFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() // the child has its own descriptor
	cmd := p.Cmd(context.Background(), p.Command...)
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

// SignalWithChildren is Signal for a program whose children have left its process group, as PostgreSQL's do. The program
// gets the signal first, so that it starts no further child after a SIGSTOP.
func (p *Process) SignalWithChildren(signal syscall.Signal) {
	if !p.Running() {
		return
	}
	p.Signal(signal)
	children, _ := exec.CommandContext(context.Background(), "pgrep", "-P", strconv.Itoa(p.process.Pid)).Output() // fails if there is none
	for field := range strings.FieldsSeq(string(children)) {
		pid, _ := strconv.Atoi(field)
		if child, err := os.FindProcess(pid); err == nil && pid > 0 {
			_ = child.Signal(signal) // fails only if it has just exited
		}
	}
}

// Stop sends a signal that ends the program, and waits for it to exit.
func (p *Process) Stop(signal syscall.Signal) {
	if p.Running() {
		p.Signal(signal)
		<-p.exited
	}
}

// Kill simulates a crash with SIGKILL, and waits for the program to exit.
func (p *Process) Kill() {
	if p.Running() {
		_ = killGroup(p.process) // fails only if it has just exited
		<-p.exited
	}
}

// Log returns the end of the program's output.
func (p *Process) Log() string {
	text, _ := os.ReadFile(p.LogFile) // best effort
	return string(text[max(0, len(text)-8192):])
}
