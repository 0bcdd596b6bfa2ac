package server

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/assent-tx/assent/internal/listen"
)

// evictableAfter is how long a connection must be silent, before its first request or between requests, until
// it may be closed to make room for another. It is short because health checks that are waiting for a
// connection time out quickly.
const evictableAfter = time.Second

func newConnections(l *Limits, log *slog.Logger) *listen.Limit {
	return listen.New(listen.Config{
		Name: "clients", Max: l.MaxConnections, Unused: evictableAfter, Idle: evictableAfter, Logger: log,
		Hint: "raise the open file limit (ulimit -n, LimitNOFILE) or --max-waiting-requests, whichever is lower; " +
			"or have clients reuse their connections",
	})
}

// trackConnState marks a REST connection as busy while a request is in flight.
func trackConnState(conn net.Conn, state http.ConnState) {
	c := listen.Of(conn.RemoteAddr())
	if c == nil {
		return
	}
	switch state { //nolint:exhaustive // only these states begin or end a request
	case http.StateActive:
		c.Begin()
	case http.StateIdle:
		c.End()
	}
}

// connectionOf returns the connection of a gRPC call, or nil if it is not from one of the server's listeners.
func connectionOf(ctx context.Context) *listen.Conn {
	if p, ok := peer.FromContext(ctx); ok {
		return listen.Of(p.Addr)
	}
	return nil
}

// busyUnary and busyStream are interceptors that mark a connection as busy for the duration of a call.
func busyUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if c := connectionOf(ctx); c != nil {
		c.Begin()
		defer c.End()
	}
	return next(ctx, req)
}

func busyStream(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if c := connectionOf(ss.Context()); c != nil {
		c.Begin()
		defer c.End()
	}
	return next(srv, ss)
}
