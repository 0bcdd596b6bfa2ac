package agent

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/assent-tx/assent/internal/listen"
	"github.com/assent-tx/assent/participant"
)

// Process holds what an agent shares with the rest of its process.
type Process struct {
	Registry *prometheus.Registry // served at /metrics
	Private  bool                 // the agent must not serve Registry: it is a node's, and requires authentication
	Logger   *slog.Logger
	// Guard wraps h so that it receives only requests for one of the agent's host names: the registered one,
	// or another that this process allows.
	Guard func(h http.Handler, registered string) http.Handler

	// A Supervisor sets these.
	registerer    prometheus.Registerer // adds the agent's metrics to Registry
	onUnreachable func(error)           // called before each retry to open the database
}

// Server is an agent with its listener.
type Server struct {
	*Agent
	URL  string // base URL at which the agent is reached
	Host string // host and port of URL

	server *http.Server
	failed chan error
}

// openRetryDelay is the delay between attempts to reach a database.
const openRetryDelay = time.Second

// Start listens and opens the database, waiting while it is unreachable. If ctx is done first, Start returns
// ctx's error.
func Start(ctx context.Context, s *Settings, p *Process) (*Server, error) {
	secure, err := s.TLS(p.Logger)
	if err != nil {
		return nil, err
	}
	// Listen first, so that an agent that cannot listen never touches the database.
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp", s.Listen)
	if err != nil {
		return nil, fmt.Errorf("cannot listen on --listen %s: %w", s.Listen, err)
	}
	scheme := "http://"
	if secure != nil {
		l, scheme = tls.NewListener(l, secure), "https://"
	}
	base := cmp.Or(s.Advertise, scheme+l.Addr().String())
	advertised, err := url.Parse(base)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("--advertise: %w", err), l.Close())
	}
	agent, err := openWithRetry(ctx, s, base+path, p)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	limits := participant.Limits{MaxInFlight: agent.settings.MaxInFlight}
	if agent.db == nil {
		// An action is canceled with its call, so allow for the longest timeout of a retry.
		limits.CallTimeout = maxTimeoutGrowth * agent.settings.ActionTimeout
	}
	// The command has refused a listener beyond loopback, unless it has protection, or the operator has waived that with
	// --secure=false or --accept-plain. A listener on loopback may be behind the operator's proxy.
	trust := s.Trust()
	trust.Unsigned = true
	served, err := trust.Handler(s.Service, agent.resource, limits, slog.New(limitRepeats(p.Logger.Handler())))
	if err != nil {
		agent.Close()
		return nil, errors.Join(err, l.Close())
	}
	if agent.db == nil {
		served = limitLargeBodies(served)
	}
	mux := http.NewServeMux()
	mux.Handle(path+"/", p.Guard(served, advertised.Host))
	if !p.Private {
		mux.Handle("GET /metrics", promhttp.HandlerFor(p.Registry, promhttp.HandlerOpts{MaxRequestsInFlight: 4, Timeout: 5 * time.Second}))
	}
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = fmt.Fprintln(w, "ok") })
	a := &Server{
		Agent: agent, URL: base, Host: advertised.Host, failed: make(chan error, 1),
		server: &http.Server{
			Handler: mux, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 16 << 10,
			ErrorLog: slog.NewLogLogger(p.Logger.Handler(), slog.LevelWarn),
		},
	}
	listen.CloseUnusedAtShutdown(a.server)
	go func() { a.failed <- a.server.Serve(l) }()
	return a, nil
}

// maxTimeoutGrowth is the factor by which the coordinator extends the timeout of an action that keeps timing out.
const maxTimeoutGrowth = 8

// path is the URL prefix of the coordinator's calls.
const path = "/assent"

// openWithRetry calls Open, and retries while the database is unreachable.
func openWithRetry(ctx context.Context, s *Settings, baseURL string, p *Process) (*Agent, error) {
	registerer := p.registerer
	if registerer == nil {
		registerer = p.Registry
	}
	for {
		a, err := Open(ctx, s, baseURL, registerer, p.Logger)
		var unreachable *UnreachableError
		switch {
		case ctx.Err() != nil: // stopped during startup
			if a != nil {
				a.Close()
			}
			return nil, ctx.Err()
		case !errors.As(err, &unreachable):
			return a, err
		}
		p.Logger.Warn("the database is not responding; retrying", "service", s.Service, "error", err)
		if p.onUnreachable != nil {
			p.onUnreachable(err)
		}
		select {
		case <-time.After(openRetryDelay):
		case <-ctx.Done():
		}
	}
}

// shutdownTimeout is how long calls in flight have to finish when the agent shuts down.
const shutdownTimeout = 5 * time.Second

// Run registers the agent and sweeps until ctx is done, and then closes the agent. It returns early if the
// coordinator rejects the registration permanently.
func (a *Server) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- a.Agent.Run(ctx) }()
	var err error
	select {
	case err = <-ended: // canceled, or the registration was rejected permanently
		if errors.Is(err, context.Canceled) {
			err = nil
		}
	case err = <-a.failed:
		cancel()
		if swept := <-ended; !errors.Is(swept, context.Canceled) {
			err = errors.Join(err, swept)
		}
	}
	wait, stop := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
	defer stop()
	err = errors.Join(err, a.server.Shutdown(wait))
	a.Close()
	return err
}
