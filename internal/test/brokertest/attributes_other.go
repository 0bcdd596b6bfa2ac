//go:build unix && !linux

package brokertest

import "syscall"

func attributes() *syscall.SysProcAttr { return nil }
