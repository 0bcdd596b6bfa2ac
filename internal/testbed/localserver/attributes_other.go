//go:build !unix

package localserver

import (
	"os"
	"syscall"
)

func (*Process) attributes() *syscall.SysProcAttr { return nil }

func killGroup(p *os.Process) error { return p.Kill() }
