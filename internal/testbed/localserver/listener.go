package localserver

import (
	"errors"
	"fmt"
	"net/netip"
)

// A port is only known to be free until the server binds it. If another program takes the port first, that program passes
// the readiness check, and a test would then write to another server's database.

// ErrPortTaken means that another program listens at a server's address.
var ErrPortTaken = errors.New("another program has taken the server's port")

// CheckListener returns ErrPortTaken if a process other than pid and its descendants listens at address. Call it once the server
// has responded.
//
// CheckListener needs proof to reject a server. It accepts an address that is not on the loopback interface, since that may be in
// another network namespace. It also accepts a process whose sockets the system does not reveal.
func CheckListener(address string, pid int) error {
	at, _ := netip.ParseAddrPort(address) // an invalid address is not on the loopback interface
	if at.Addr().IsLoopback() && hasForeignListener(at, pid) {
		return fmt.Errorf("%w: %s", ErrPortTaken, address)
	}
	return nil
}

// descendsFrom reports whether pid is ancestor or one of its descendants.
func descendsFrom(pid, ancestor int) bool {
	for pid > 1 && pid != ancestor {
		pid = parentOf(pid)
	}
	return pid == ancestor
}
