//go:build !unix

package remote

import "net"

// quiet always returns true, because this platform cannot peek at a socket. A closed connection is
// detected when it is used.
func quiet(net.Conn) bool { return true }
