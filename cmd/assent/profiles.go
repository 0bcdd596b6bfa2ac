package main

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"github.com/assent-tx/assent/internal/listen"
	"github.com/assent-tx/assent/internal/node"
	"github.com/assent-tx/assent/internal/node/server"
)

// profiles serves this process's pprof endpoints, if --pprof is set.
type profiles struct {
	listener net.Listener // nil if --pprof is not set
	server   *http.Server
}

const maxProfileConns = 16 // maximum number of connections to --pprof

func (c *serveCmd) profiles(ctx context.Context, hosts *server.Hosts, log *slog.Logger) (*profiles, error) {
	if c.Pprof == "" {
		return &profiles{}, nil
	}
	l, err := node.Listen(ctx, "pprof", c.Pprof)
	if err != nil {
		return nil, err
	}
	limit := listen.New(listen.Config{Name: "--pprof", Max: maxProfileConns, Unused: time.Second, Logger: log, Hint: node.FilesHint})
	return &profiles{
		limit.Listener(l), &http.Server{Handler: hosts.Guard(profileMux()), ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute},
	}, nil
}

func (p *profiles) serve() {
	if p.listener != nil {
		_ = p.server.Serve(p.listener) // returns when close is called
	}
}

// close stops the server immediately. A profile in progress is not worth delaying shutdown for.
func (p *profiles) close() {
	if p.listener != nil {
		_ = p.server.Close()
		_ = p.listener.Close() // in case serve was never called
	}
}

func profileMux() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	return mux
}
