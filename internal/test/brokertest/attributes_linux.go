package brokertest

import "syscall"

// attributes makes a server exit if the test process dies without cleaning up.
func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
