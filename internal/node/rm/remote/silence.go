package remote

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"syscall"

	"github.com/assent-tx/assent/internal/protocol/failure"
)

// silences are the errors of a connection that could not be made, or that ended without a response.
var silences = []error{
	syscall.ECONNREFUSED, syscall.ECONNRESET, syscall.ECONNABORTED, syscall.EPIPE, syscall.ETIMEDOUT,
	syscall.EHOSTUNREACH, syscall.EHOSTDOWN, syscall.ENETUNREACH,
	io.EOF, io.ErrUnexpectedEOF, os.ErrDeadlineExceeded, context.DeadlineExceeded,
}

// connectionCause returns the cause of an error that came in place of a response. A peer that sends something other than
// HTTP is not silent, and neither is an address that this node may not call.
func connectionCause(err error) failure.Cause {
	_, unresolved := errors.AsType[*net.DNSError](err)
	_, distrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case unresolved, slices.ContainsFunc(silences, func(silence error) bool { return errors.Is(err, silence) }):
		return failure.Silent
	case distrusted:
		return failure.BadCertificate
	case errors.Is(err, errNotGRPC):
		return failure.NotGRPC
	}
	return failure.Other
}
