package server

import (
	"context"
	"fmt"
	"path"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"
	"google.golang.org/protobuf/proto"

	assentv1 "github.com/assent-tx/assent/api/assent/v1"
	"github.com/assent-tx/assent/internal/reason"
)

// newGRPC creates the gRPC server with the API, health and reflection services.
func (s *Server) newGRPC() *grpc.Server {
	g := gatedGRPC{s: s}
	g.Server = grpc.NewServer(
		grpc.ChainUnaryInterceptor(s.hosts.guardUnary, s.unary()),
		grpc.ChainStreamInterceptor(s.hosts.guardStream, stream),
		grpc.ForceServerCodecV2(newCodec()),
		// The margin lets a slightly oversized message reach call,
		// which rejects it with a proper reason.
		grpc.MaxRecvMsgSize(s.limits.MaxRequestBytes+64<<10),
		grpc.Creds(newListenerCredentials()),
		grpc.MaxConcurrentStreams(uint32(s.limits.MaxRequestsInFlight)),
		grpc.ConnectionTimeout(s.limits.ReadHeaderTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{MaxConnectionIdle: s.limits.IdleTimeout, Time: time.Minute, Timeout: 20 * time.Second}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
	)
	assentv1.RegisterTransactionServiceServer(g, &transactionService{s: s})
	assentv1.RegisterRegistryServiceServer(g, &registryService{s: s})
	assentv1.RegisterClusterServiceServer(g, &clusterService{s: s})
	healthpb.RegisterHealthServer(g, &grpcHealth{s: s})
	reflection.Register(g)
	return g.Server
}

// unary returns the interceptor that does for a gRPC call what handler does for a REST request.
func (s *Server) unary() grpc.UnaryServerInterceptor {
	methods, metersOf := calls(), map[*method]*meter{}
	for _, m := range methods {
		metersOf[m] = s.meters.of("grpc", m.name)
	}
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		conn := connectionOf(ctx)
		if conn != nil {
			conn.Begin()
			defer conn.End()
		}
		m := methods[info.FullMethod]
		if m == nil {
			return next(ctx, req) // a health check
		}
		begin := time.Now()
		response, err := s.call(ctx, m, req, next)
		if err == nil {
			metersOf[m].done(begin, nil)
			if large, ok := response.(*reservedResponse); ok {
				return &largeMessage{large.response.(proto.Message), large.free, conn, grpcTimeoutFactor * s.limits.WriteTimeout}, nil
			}
			return response, nil
		}
		p := problemOf(err)
		if p.err.Code == reason.Internal {
			s.log.Error("internal error", "method", path.Base(info.FullMethod), "error", p.err.Message)
		}
		metersOf[m].done(begin, &p)
		return nil, p.statusGRPC()
	}
}

// grpcTimeoutFactor multiplies the write timeout per chunk for gRPC clients. They get longer than REST clients
// because closing the connection also fails their other calls.
const grpcTimeoutFactor = 3

func (s *Server) call(ctx context.Context, m *method, req any, next grpc.UnaryHandler) (any, error) {
	s.setClusterHeader(ctx)
	message, ok := req.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("request of type %T", req)
	}
	size := proto.Size(message)
	header := func(name string) []string { return metadata.ValueFromIncomingContext(ctx, name) }
	leave, err := s.admit(m, arrival{header: header, bytes: int64(size)})
	if err != nil {
		return nil, err
	}
	defer leave()
	if limit := s.limits.MaxRequestBytes; size > limit {
		return nil, reason.New(reason.RequestTooLarge, "send less, or raise --max-request-bytes", "the message has %d bytes; at most %d are allowed", size, limit).Exceeds("message", limit)
	}
	timeout := time.Duration(0)
	if at, ok := ctx.Deadline(); ok {
		if timeout = time.Until(at); timeout <= 0 {
			return nil, context.DeadlineExceeded
		}
	}
	ctx, cancel := s.limits.deadline(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(s.ended, cancel)()
	return s.responses.build(ctx, m.reads(), func() (any, error) {
		response, err := next(ctx, req)
		if err == nil {
			fit(response)
		}
		return response, err
	})
}
