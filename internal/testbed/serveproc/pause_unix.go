//go:build unix

package serveproc

import "syscall"

// Pause suspends the process with SIGSTOP, which it cannot intercept, until Resume is called.
func (p *Process) Pause() { _ = p.cmd.Process.Signal(syscall.SIGSTOP) }

// Resume continues a paused process.
func (p *Process) Resume() { _ = p.cmd.Process.Signal(syscall.SIGCONT) }
