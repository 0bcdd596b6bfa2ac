package kafkatest

import "syscall"

// attributes makes the broker exit if the test process dies without cleaning up.
func attributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
