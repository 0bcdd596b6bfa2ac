package localserver

import (
	"cmp"
	"os"
	"syscall"
)

// attributes makes a child run as its user, and exit if this process dies without cleaning up. The child leads
// a process group, so that Ctrl-C reaches only this process, which then stops its children in order.
func (p *Process) attributes() *syscall.SysProcAttr {
	a := &syscall.SysProcAttr{Setpgid: true, Pdeathsig: cmp.Or(p.orphanSignal, syscall.SIGKILL)}
	if p.user != nil {
		a.Credential = &syscall.Credential{Uid: p.user.uid, Gid: p.user.gid}
	}
	return a
}

// killGroup also kills the child's own children, such as those of a start script.
func killGroup(p *os.Process) error { return syscall.Kill(-p.Pid, syscall.SIGKILL) }
