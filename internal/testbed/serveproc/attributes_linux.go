package serveproc

import "syscall"

// attributes makes a child process exit if its parent dies without cleaning up.
func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
