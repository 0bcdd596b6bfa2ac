package server

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// gatedGRPC wraps every service that is registered with it in the gate. An interceptor would run too late,
// after the message has been received and decoded.
type gatedGRPC struct {
	*grpc.Server
	s *Server
}

// RegisterService implements grpc.ServiceRegistrar.
func (g gatedGRPC) RegisterService(service *grpc.ServiceDesc, impl any) {
	gated := *service
	gated.Methods, gated.Streams = slices.Clone(service.Methods), slices.Clone(service.Streams)
	for i, d := range service.Methods {
		m := methodOfCall(service.ServiceName, d.MethodName)
		gated.Methods[i].Handler = func(impl any, ctx context.Context, receive func(any) error, next grpc.UnaryServerInterceptor) (any, error) {
			ctx, err := g.s.gateCall(ctx, m)
			if err != nil {
				return nil, err
			}
			return d.Handler(impl, ctx, receive, next)
		}
	}
	for i, d := range service.Streams {
		m := methodOfCall(service.ServiceName, d.StreamName)
		gated.Streams[i].Handler = func(impl any, stream grpc.ServerStream) error {
			if _, err := g.s.gateCall(stream.Context(), m); err != nil {
				return err
			}
			return d.Handler(impl, stream)
		}
	}
	g.Server.RegisterService(&gated, impl)
}

// methodOfCall returns the method for a gRPC call. A call that is in no table gets the zero rule, which
// denies all callers.
func methodOfCall(service, name string) *method {
	full := "/" + service + "/" + name
	if m := calls()[full]; m != nil {
		return m
	}
	return &method{name: name, rule: libraryCalls[full]}
}

func (s *Server) gateCall(ctx context.Context, m *method) (context.Context, error) {
	begin := time.Now()
	v := sender{header: func(name string) []string { return metadata.ValueFromIncomingContext(ctx, name) }}
	if from, ok := peer.FromContext(ctx); ok {
		v.address = from.Addr.String()
		if info, ok := from.AuthInfo.(handshakeInfo); ok {
			v.tls, v.connectedAt = &info.State, info.at
		}
	}
	in, err := s.gate(ctx, m, v)
	if err != nil {
		if c := connectionOf(ctx); c != nil && v.outlivedCertificate(time.Now()) {
			_ = c.Close() // the client gets UNAVAILABLE, and reconnects
		}
		s.setClusterHeader(ctx)
		p := problemOf(err)
		p.allowForRepeat(m.verb, v.header(attemptHeader))
		s.meters.of("grpc", m.name).done(begin, &p)
		return nil, p.statusGRPC()
	}
	return in, nil
}
