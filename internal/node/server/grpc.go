package server

import (
	"context"
	"errors"
	"slices"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// newGRPC creates the gRPC server with the API, health and reflection services.
func (s *Server) newGRPC() *grpc.Server {
	g := gatedGRPC{s: s}
	g.Server = grpc.NewServer(
		grpc.ChainUnaryInterceptor(s.hosts.guardUnary, busyUnary),
		grpc.ChainStreamInterceptor(s.hosts.guardStream, busyStream),
		grpc.ForceServerCodecV2(newCodec()),
		// The margin lets a slightly oversized message reach call,
		// which rejects it with a proper reason.
		grpc.MaxRecvMsgSize(s.limits.MaxRequestBytes+64<<10),
		grpc.Creds(newListenerCredentials()),
		grpc.MaxConcurrentStreams(uint32(s.limits.MaxRequestsInFlight)),
		grpc.ConnectionTimeout(s.limits.ReadHeaderTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			MaxConnectionIdle: s.limits.IdleTimeout, MaxConnectionAge: s.maxGRPCConnectionAge(), Time: time.Minute, Timeout: 20 * time.Second,
		}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
	)
	for _, service := range grpcServices {
		service.Methods = slices.Clone(service.Methods)
		for i, rpc := range service.Methods { // the generated handlers need a Go method for each RPC
			service.Methods[i].Handler = s.rpc(service.ServiceName, methodOfCall(service.ServiceName, rpc.MethodName))
		}
		g.RegisterService(&service, nil)
	}
	healthpb.RegisterHealthServer(g, &grpcHealth{s: s})
	reflection.Register(g)
	return g.Server
}

// rpc serves a method over gRPC, as route does over REST.
func (s *Server) rpc(service string, m *method) grpc.MethodHandler {
	meter := s.meters.of("grpc", m.name)
	serve := func(ctx context.Context, req any) (any, error) {
		begin := time.Now()
		response, err := s.call(ctx, m, req.(*countedMessage))
		if err == nil {
			meter.done(begin, nil)
			if large, ok := response.(*reservedResponse); ok {
				return &largeMessage{large.response.(proto.Message), large.free, connectionOf(ctx), grpcTimeoutFactor * s.limits.WriteTimeout}, nil
			}
			return response, nil
		}
		p := problemOf(err)
		p.abandoned = errors.Is(ctx.Err(), context.Canceled)
		if p.err.Code == reason.Internal {
			s.log.Error("internal error", "method", m.name, "error", p.err.Message)
		}
		p.allowForRepeat(m.verb, metadata.ValueFromIncomingContext(ctx, attemptHeader))
		meter.done(begin, &p)
		return nil, p.statusGRPC()
	}
	info := &grpc.UnaryServerInfo{FullMethod: "/" + service + "/" + m.name}
	return func(_ any, ctx context.Context, receive func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		req := &countedMessage{Message: m.serve.newMessage()}
		if err := receive(req); err != nil {
			return nil, err
		}
		return intercept(ctx, req, info, serve)
	}
}

// grpcTimeoutFactor multiplies the write timeout per chunk for gRPC clients. They get longer than REST clients
// because closing the connection also fails their other calls.
const grpcTimeoutFactor = 3

func (s *Server) call(ctx context.Context, m *method, req *countedMessage) (any, error) {
	s.setClusterHeader(ctx)
	if req.err != nil {
		return nil, req.err
	}
	message := req.Message
	size := proto.Size(message)
	header := func(name string) []string { return metadata.ValueFromIncomingContext(ctx, name) }
	leave, err := s.admit(m, arrival{header: header, identity: callerOf(ctx).Name, bytes: int64(size)})
	if err != nil {
		return nil, err
	}
	defer leave()
	if limit := s.limits.MaxRequestBytes; size > limit {
		return nil, reason.New(reason.RequestTooLarge, "send less, or raise --max-request-bytes",
			"the message has %d bytes; at most %d are allowed", size, limit).Exceeds("message", limit)
	}
	timeout := time.Duration(0)
	if at, ok := ctx.Deadline(); ok {
		timeout = time.Until(at)
		if timeout <= 0 {
			return nil, context.DeadlineExceeded
		}
	}
	if err := noUnknown(message, "the request"); err != nil {
		return nil, err
	}
	p, err := m.params(func(name string) string {
		fields := message.ProtoReflect()
		return fields.Get(fields.Descriptor().Fields().ByName(protoreflect.Name(name))).String()
	})
	if err != nil {
		return nil, err
	}
	if m.work == submission {
		p.traceParent = traceOfCall(ctx)
		p.idempotency = header(rest.IdempotencyHeader)
	}
	ctx, cancel := s.limits.deadline(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(s.ended, cancel)()
	return s.responses.build(ctx, m.reads(), func() (any, error) {
		response, err := m.serve.grpc(ctx, s, p, message)
		if err == nil {
			fit(response)
		}
		return response, err
	})
}
