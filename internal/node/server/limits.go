package server

import (
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Limits holds the limits of the API. Zero fields take their values from DefaultLimits.
type Limits struct {
	MaxRequestBytes int // per body or gRPC message
	MaxOperations   int // per transaction
	MaxKeys         int // declared keys per transaction
	MaxNoteBytes    int // per resolution note; at most 1024
	MaxPageSize     int

	MinTimeout time.Duration // lower bound for transaction and request timeouts
	MaxTimeout time.Duration

	MaxInteractiveTimeout time.Duration // upper bound for an interactive transaction's timeout
	MinIdleTimeout        time.Duration // lower bound for its idle timeout; the upper bound is MaxTimeout

	RequestTimeout    time.Duration // for a request that sets no deadline
	ReadTimeout       time.Duration // for reading a request body
	ReadHeaderTimeout time.Duration
	WriteTimeout      time.Duration // for writing a finished response, or each 64 KiB of a large one
	IdleTimeout       time.Duration // for a connection between requests

	// MaxConnections applies to both listeners together. At the limit, a new connection waits until an idle
	// one is closed to make room.
	MaxConnections int
	// MaxRequestsInFlight applies to both protocols together. Submissions are rejected above it, and other
	// requests at 1/8 more.
	MaxRequestsInFlight int
	// MaxRequestBytesInFlight limits the bodies of requests in flight. Submissions are rejected above it,
	// and steps larger than smallBytes at 1/8 more.
	MaxRequestBytesInFlight int64
	// MaxResponseBytesInFlight limits the large responses that clients have not read yet. Above it, read
	// requests wait and are eventually rejected.
	MaxResponseBytesInFlight int64
}

// DefaultLimits returns the documented limits. `assent serve` derives the limits on connections and
// requests in flight from --max-waiting-requests.
func DefaultLimits() Limits {
	return Limits{
		MaxRequestBytes: 1 << 20,
		MaxOperations:   64,
		MaxKeys:         256,
		MaxNoteBytes:    1024,
		MaxPageSize:     1000,

		MinTimeout: wire.MinTimeout,
		MaxTimeout: wire.MaxTimeout,

		MaxInteractiveTimeout: time.Hour,
		MinIdleTimeout:        100 * time.Millisecond,

		RequestTimeout:    30 * time.Second,
		ReadTimeout:       30 * time.Second,
		ReadHeaderTimeout: 10 * time.Second,
		WriteTimeout:      10 * time.Second,
		IdleTimeout:       2 * time.Minute,

		MaxConnections:           20_000,
		MaxRequestsInFlight:      20_000,
		MaxRequestBytesInFlight:  256 << 20,
		MaxResponseBytesInFlight: 128 << 20,
	}
}

func (l Limits) withDefaults() Limits {
	d := DefaultLimits()
	fill(&l.MaxRequestBytes, d.MaxRequestBytes)
	fill(&l.MaxOperations, d.MaxOperations)
	fill(&l.MaxKeys, d.MaxKeys)
	fill(&l.MaxNoteBytes, d.MaxNoteBytes)
	fill(&l.MaxPageSize, d.MaxPageSize)
	fill(&l.MinTimeout, d.MinTimeout)
	fill(&l.MaxTimeout, d.MaxTimeout)
	fill(&l.MaxInteractiveTimeout, d.MaxInteractiveTimeout)
	fill(&l.MinIdleTimeout, d.MinIdleTimeout)
	fill(&l.RequestTimeout, d.RequestTimeout)
	fill(&l.ReadTimeout, d.ReadTimeout)
	fill(&l.ReadHeaderTimeout, d.ReadHeaderTimeout)
	fill(&l.WriteTimeout, d.WriteTimeout)
	fill(&l.IdleTimeout, d.IdleTimeout)
	fill(&l.MaxConnections, d.MaxConnections)
	fill(&l.MaxRequestsInFlight, d.MaxRequestsInFlight)
	fill(&l.MaxRequestBytesInFlight, d.MaxRequestBytesInFlight)
	fill(&l.MaxResponseBytesInFlight, d.MaxResponseBytesInFlight)
	return l
}

func fill[T comparable](field *T, fallback T) {
	var zero T
	if *field == zero {
		*field = fallback
	}
}
