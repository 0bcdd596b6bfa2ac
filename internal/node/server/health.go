package server

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
)

type healthCoordinator interface {
	Health() wire.Health
	Vitals(ctx context.Context) ([]wire.Vitals, error)
}

var healthMethods = []method{
	{name: "Live", rule: rule{open: true}, verb: http.MethodGet, pattern: "/healthz", page: livePage},
	{name: "Ready", rule: rule{open: true}, verb: http.MethodGet, pattern: "/readyz", page: readyPage},
	{name: "AgentsReady", rule: rule{open: true}, verb: http.MethodGet, pattern: "/readyz/agents", page: agentsReadyPage},
	{name: "Metrics", rule: needs(access.Read), verb: http.MethodGet, pattern: "/metrics", page: metricsPage},
}

func (g *guard) Health() wire.Health { return g.next.Health() }

// Vitals names services, so it requires the role that may see lock waits at all services.
func (g *guard) Vitals(ctx context.Context) ([]wire.Vitals, error) {
	c, err := g.allow(ctx, "ListDeadlocks")
	if err != nil {
		return nil, err
	}
	return g.next.Vitals(c.all(ctx))
}

// livePage serves the liveness probe, which succeeds whenever the process responds.
func livePage(s *Server, _ *method) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := s.coordinator.Health()
		s.write(w, r, http.StatusOK, healthJSON(&h))
	})
}

// readyPage serves the readiness probe, which succeeds while the node accepts requests.
func readyPage(s *Server, _ *method) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := s.health()
		s.writeReadiness(w, r, &h, "wait until /readyz returns 200")
	})
}

// agentsReadyPage serves the gate of a rollout. It is separate from readyPage, because a node without its agents can still
// serve clients. Anyone may call it, so only the node's log and its findings name the services.
func agentsReadyPage(s *Server, _ *method) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := s.health()
		if h.Ready && s.rolloutBlocker != nil {
			if objection := s.rolloutBlocker(); objection != "" {
				h.Ready, h.Message = false, objection
			}
		}
		switch {
		case !h.Ready:
		case s.agentsStarted != nil && !s.agentsStarted():
			h.Ready, h.Message = false, "an agent inside this node has not started, or cannot run all its operations"
		case !isStrict(r):
		case s.localCommitsOff != nil && s.localCommitsOff():
			h.Ready, h.Message = false, "an agent inside this node cannot check local commits, although its database has had some"
		case s.hasItsVotes != nil && !s.hasItsVotes():
			h.Ready, h.Message = false, "this node does not vote in all its shards yet"
		}
		s.writeReadiness(w, r, &h, "do not restart another node yet; if this persists, see assent status and the node's log")
	})
}

// isStrict takes any value but a false one for true, so that a misspelling cannot weaken the gate.
func isStrict(r *http.Request) bool {
	query := input.Form(r.URL.Query())
	strict, err := strconv.ParseBool(query.Get("strict"))
	return query.Has("strict") && (strict || err != nil)
}

func (s *Server) writeReadiness(w http.ResponseWriter, r *http.Request, h *wire.Health, hint string) {
	if !h.Ready {
		p := problemOf(reason.New(reason.NotReady, hint, "%s", h.Message))
		s.writeError(w, r, &p)
		return
	}
	s.write(w, r, http.StatusOK, healthJSON(h))
}

func (s *Server) health() wire.Health {
	h := s.coordinator.Health()
	if s.admission.draining.Load() {
		h.Ready, h.Message = false, "shutting down"
	}
	return h
}

func healthJSON(h *wire.Health) *rest.HealthResponse {
	out := &rest.HealthResponse{Status: "ok", Message: h.Message}
	for _, s := range h.Shards {
		out.Shards = append(out.Shards, rest.ShardHealth(s))
	}
	return out
}

func metricsPage(s *Server, _ *method) http.Handler {
	return promhttp.HandlerFor(s.gatherer,
		promhttp.HandlerOpts{MaxRequestsInFlight: 4, Timeout: 5 * time.Second, EnableOpenMetrics: s.exemplars})
}

// grpcHealth implements grpc.health.v1.Health. The server and all its services are SERVING while the node
// is ready.
type grpcHealth struct {
	healthpb.UnimplementedHealthServer
	s *Server
}

// healthServices is the set of service names that can be checked. The empty name means the whole server.
var healthServices = func() map[string]bool {
	names := map[string]bool{"": true}
	for _, service := range grpcServices {
		names[service.ServiceName] = true
	}
	return names
}()

func (g *grpcHealth) status() healthpb.HealthCheckResponse_ServingStatus {
	if g.s.health().Ready {
		return healthpb.HealthCheckResponse_SERVING
	}
	return healthpb.HealthCheckResponse_NOT_SERVING
}

func (g *grpcHealth) Check(_ context.Context, r *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	if !healthServices[r.GetService()] {
		return nil, status.Errorf(codes.NotFound, "no such service: %.100q", r.GetService())
	}
	return &healthpb.HealthCheckResponse{Status: g.status()}, nil
}

func (g *grpcHealth) List(context.Context, *healthpb.HealthListRequest) (*healthpb.HealthListResponse, error) {
	out := &healthpb.HealthListResponse{Statuses: map[string]*healthpb.HealthCheckResponse{}}
	for name := range healthServices {
		out.Statuses[name] = &healthpb.HealthCheckResponse{Status: g.status()}
	}
	return out, nil
}

// watchInterval is the polling interval of Watch, and so the longest delay before it reports a change.
const watchInterval = 250 * time.Millisecond

func (g *grpcHealth) Watch(r *healthpb.HealthCheckRequest, stream healthpb.Health_WatchServer) error {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for sent := healthpb.HealthCheckResponse_UNKNOWN; ; {
		ending := g.s.admission.draining.Load() // read first, so that the last status sent reflects it
		now := g.status()
		if !healthServices[r.GetService()] { // keep the stream open, or the client would reconnect at once
			now = healthpb.HealthCheckResponse_SERVICE_UNKNOWN
		}
		if now != sent {
			if err := stream.Send(&healthpb.HealthCheckResponse{Status: now}); err != nil {
				return err
			}
			sent = now
		}
		if ending {
			return status.Error(codes.Unavailable, "shutting down")
		}
		select {
		case <-tick.C:
		case <-stream.Context().Done():
			return nil
		}
	}
}
