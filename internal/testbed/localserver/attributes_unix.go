//go:build unix && !linux

package localserver

import (
	"os"
	"syscall"
)

// attributes leaves the child in this process's group: nothing else would end it if this process were
// interrupted before it could clean up.
func (p *Process) attributes() *syscall.SysProcAttr {
	if p.user == nil {
		return nil
	}
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: p.user.uid, Gid: p.user.gid}}
}

func killGroup(p *os.Process) error { return p.Kill() }
