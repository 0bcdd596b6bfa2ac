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

// silentTime is how long a client may be silent, before its first request and between two, whose
// connection is closed for another one. Health checks that wait for a place have little patience.
const silentTime = time.Second

func newConnections(l *Limits, log *slog.Logger) *listen.Limit {
	return listen.New(listen.Config{
		Name: "clients", Max: l.MaxConnections, Unused: silentTime, Idle: silentTime, Logger: log,
		Hint: "raise the limit of open files (ulimit -n, LimitNOFILE), or --max-waiting-requests, whichever is lower; or have clients use their connections again",
	})
}

// followState tells a REST connection when a request is under way.
func followState(conn net.Conn, state http.ConnState) {
	c := listen.Of(conn.RemoteAddr())
	if c == nil {
		return
	}
	switch state { //nolint:exhaustive // the others end it
	case http.StateActive:
		c.Begin()
	case http.StateIdle:
		c.End()
	}
}

// connectionOf is the connection of a gRPC call; nil: not one of the server's listeners.
func connectionOf(ctx context.Context) *listen.Conn {
	if p, ok := peer.FromContext(ctx); ok {
		return listen.Of(p.Addr)
	}
	return nil
}

// stream marks the connection of a call that is a stream as in use.
func stream(srv any, ss grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if c := connectionOf(ss.Context()); c != nil {
		c.Begin()
		defer c.End()
	}
	return next(srv, ss)
}
