package remote

import (
	"encoding/binary"
	"errors"
	"net"
	"os"
)

const recordHeaderBytes = 5 // RFC 8446, 5.1: type, version, length of what follows

// records is the connection underneath TLS. It tracks TLS record boundaries, because TLS reads ahead and
// the bytes that it buffers are invisible to a check of the socket.
type records struct {
	net.Conn
	header [recordHeaderBytes]byte
	have   int  // header bytes read; 0 if the last record is complete
	left   int  // remaining bytes of the record, once its header is complete
	shut   bool // reads fail as if a deadline had passed, which TLS survives
}

// Read implements net.Conn.
func (r *records) Read(p []byte) (int, error) {
	if r.shut {
		return 0, os.ErrDeadlineExceeded
	}
	n, err := r.Conn.Read(p)
	for b := p[:n]; len(b) > 0; {
		if r.have < recordHeaderBytes {
			k := copy(r.header[r.have:], b)
			r.have, b = r.have+k, b[k:]
			r.left = int(binary.BigEndian.Uint16(r.header[3:]))
		} else {
			k := min(r.left, len(b))
			r.left, b = r.left-k, b[k:]
		}
		if r.have == recordHeaderBytes && r.left == 0 {
			r.have = 0
		}
	}
	return n, err
}

// quiet reports whether an idle connection has no pending data that could be mistaken for the next
// response, whether in the socket, read ahead by TLS, or already decrypted. It does not block.
func (c *conn) quiet() bool {
	if c.records != nil {
		var b [1]byte
		c.records.shut = true // make TLS return only what it has buffered
		n, err := c.link.Read(b[:])
		c.records.shut = false
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) || c.records.have > 0 || c.tunneled != nil && c.tunneled.have > 0 {
			return false
		}
	}
	return quiet(c.raw)
}
