package server

import (
	"context"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// checkClusterID rejects a request that names another cluster, before the request has any effect. An
// address may lead to a different cluster than the one that advertised it. A request that names no
// cluster is accepted by any.
func (s *Server) checkClusterID(named []string) error {
	for _, target := range named {
		if target == "" {
			continue
		}
		own := s.cluster()
		if own == "" {
			return wire.NotStarted() // the cluster id is not known yet
		}
		if !strings.EqualFold(target, own) {
			e := reason.New(reason.WrongCluster, "the address leads to a different cluster than before, or than advertised: "+
				"check GET /v1/cluster there, the client's endpoints, and the nodes' --advertise-http",
				"the request is meant for cluster %.40q, but this is %s", target, own)
			e.Details = map[string]string{"cluster": own}
			return e
		}
	}
	return nil
}

// withClusterHeader adds the cluster id header to every response, once the id is known.
func (s *Server) withClusterHeader(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if own := s.cluster(); own != "" {
			w.Header()[rest.ClusterHeader] = []string{own}
		}
		next.ServeHTTP(w, r)
	})
}

// setClusterHeader is the gRPC equivalent of withClusterHeader.
func (s *Server) setClusterHeader(ctx context.Context) {
	if own := s.cluster(); own != "" {
		_ = grpc.SetHeader(ctx, metadata.Pairs(rest.ClusterHeader, own)) // fails only outside a call
	}
}
