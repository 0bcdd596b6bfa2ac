package pgtest

import "syscall"

// attributes makes a server process run as cred, and exit if the test process dies without cleaning up.
func attributes(cred *syscall.Credential) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Credential: cred, Pdeathsig: syscall.SIGQUIT}
}
