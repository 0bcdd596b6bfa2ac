package remote

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"syscall"
)

// silences are the errors of a connection that could not be made, or that ended without a response.
var silences = []error{
	syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.ECONNABORTED, syscall.EPIPE, syscall.ETIMEDOUT,
	syscall.EHOSTUNREACH, syscall.EHOSTDOWN, syscall.ENETUNREACH,
	io.EOF, io.ErrUnexpectedEOF, os.ErrDeadlineExceeded, context.DeadlineExceeded,
}

// isSilence reports whether an error means that nothing responds at the service's address. That is false for a peer
// that sends a bad certificate or something other than HTTP, and for an address that this node may not call.
func isSilence(err error) bool {
	_, unresolved := errors.AsType[*net.DNSError](err)
	return unresolved || slices.ContainsFunc(silences, func(silence error) bool { return errors.Is(err, silence) })
}
