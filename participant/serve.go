package participant

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/assent-tx/assent/discovery"
)

// ServeConfig configures Serve. All fields are optional.
type ServeConfig struct {
	// URL is where the coordinator reaches this process's handler. The default is http://ADDRESS/assent, with the
	// listener's address. URL is required if the listener is on all interfaces, or uses TLS.
	URL string
	// Handler serves the listener, for a program with middleware or other routes. It must pass the GET and POST requests
	// under URL to Participant.Handler, which is the default.
	Handler http.Handler
	// CoordinatorURL is as in Register, so by default the nodes and the credentials come from the environment.
	CoordinatorURL string
	// Nodes takes the place of CoordinatorURL, for a program that supplies other credentials.
	Nodes *discovery.Nodes
	// OnRegistered is as in RegistrarConfig.
	OnRegistered func()
}

// responseGrace is the time that a call has after its timeout to deliver its response.
const responseGrace = time.Second

// Serve serves the participant as one instance of its service, and keeps that instance registered. It closes the listener.
//
// When ctx ends, Serve deregisters the instance, stops accepting calls, and waits for the calls that are running, each for
// at most its timeout. So a charge that is under way delivers its response. Serve then returns nil. It returns an error if
// the listener fails, or if the registration is rejected permanently; see Registrar.Run. Call Close afterwards.
func (p *Participant) Serve(ctx context.Context, listener net.Listener, cfg ServeConfig) error {
	defer listener.Close()
	if address, ok := listener.Addr().(*net.TCPAddr); cfg.URL == "" && (!ok || address.IP.IsUnspecified()) {
		return fmt.Errorf("participant: the coordinator cannot call %s: set ServeConfig.URL", listener.Addr())
	}
	if cfg.Nodes == nil {
		nodes, err := discovery.New(discovery.Config{Endpoints: []string{cfg.CoordinatorURL}, Logger: p.log})
		if err != nil {
			return fmt.Errorf("participant: %w", err)
		}
		defer nodes.Close()
		cfg.Nodes = nodes
	}
	if cfg.Handler == nil {
		cfg.Handler = p.Handler()
	}
	server := &http.Server{
		Handler: cfg.Handler, ReadHeaderTimeout: time.Minute, ErrorLog: slog.NewLogLogger(p.log.Handler(), slog.LevelWarn),
	}
	registered, leave := context.WithCancel(ctx)
	defer leave()
	stopped := make(chan error, 1)
	go func() {
		stopped <- server.Serve(listener)
		leave()
	}()

	// The server outlives the registration. Otherwise the coordinator would call an address at which nothing listens.
	registration := p.Registration(cmp.Or(cfg.URL, "http://"+listener.Addr().String()+"/assent"))
	rejected := KeepRegistered(registered, cfg.Nodes, p.cfg.Service, registration, 0, cfg.OnRegistered)
	if registered.Err() != nil {
		rejected = nil
	}
	p.drain(context.WithoutCancel(ctx), server)
	if err := <-stopped; !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("participant: %w", err)
	}
	return rejected
}

// drain stops the server once its calls have ended, or should have.
func (p *Participant) drain(ctx context.Context, server *http.Server) {
	longest := p.cfg.Limits.CallTimeout
	for _, a := range p.cfg.Actions { // in any order: the result is the maximum
		longest = max(longest, a.Timeout)
	}
	ctx, cancel := context.WithTimeout(ctx, longest+responseGrace)
	defer cancel()
	if err := server.Shutdown(ctx); err != nil {
		p.log.Warn("assent: requests are still running at the end of the shutdown", "service", p.cfg.Service, "error", err)
		_ = server.Close() // Shutdown has already closed the listener
	}
}
