package peer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// Calls are gRPC requests whose messages are opaque bytes. The caller defines their encoding.

// MaxCallBytes is the maximum size of a request or a response.
const MaxCallBytes = 64 << 20

const (
	serviceName        = "assent.internal.Peer"
	maxConcurrentCalls = 100_000
)

// ErrUnreachable means that the member was not reached or did not respond. The call may or may not have
// been executed.
var ErrUnreachable = errors.New("the other node does not respond")

// ErrUnknownCall means that the member's version does not implement the call, so nothing was executed.
// Errors that wrap it also wrap ErrUnreachable.
var ErrUnknownCall = errors.New("the other node does not support this call")

// Handler serves a call. If it returns an error, the caller sees ErrUnreachable.
type Handler func(ctx context.Context, from Caller, body []byte) ([]byte, error)

type rawCodec struct{}

func (rawCodec) Name() string { return "assent-raw" }

func (rawCodec) Marshal(v any) ([]byte, error) {
	b, ok := v.(*[]byte)
	if !ok {
		return nil, fmt.Errorf("%T is not a call type", v)
	}
	return *b, nil
}

func (rawCodec) Unmarshal(data []byte, v any) error {
	b, ok := v.(*[]byte)
	if !ok {
		return fmt.Errorf("%T is not a call type", v)
	}
	*b = append([]byte(nil), data...) // gRPC reuses data
	return nil
}

func newServer() *grpc.Server {
	return grpc.NewServer(
		grpc.ForceServerCodec(rawCodec{}), grpc.MaxRecvMsgSize(MaxCallBytes), grpc.MaxSendMsgSize(MaxCallBytes),
		grpc.MaxConcurrentStreams(maxConcurrentCalls),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: pingEvery / 2, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingEvery, Timeout: pingTimeout}),
	)
}

// Handle registers the call handlers by name. It must be called once, before Serve.
func (p *Port) Handle(handlers map[string]Handler) {
	desc := &grpc.ServiceDesc{ServiceName: serviceName, HandlerType: (*any)(nil)}
	handlers = maps.Clone(handlers)
	handlers[pingCall] = func(context.Context, Caller, []byte) ([]byte, error) { return nil, nil }
	for name, h := range handlers {
		desc.Methods = append(desc.Methods, grpc.MethodDesc{
			MethodName: name,
			Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
				var in []byte
				if err := decode(&in); err != nil {
					return nil, err
				}
				var from Caller
				if info, ok := peer.FromContext(ctx); ok {
					if a, ok := info.Addr.(callerAddr); ok {
						from = a.caller()
					}
				}
				out, err := h(ctx, from, in)
				if errors.Is(err, ErrUnknownCall) { // this node is a relay, and the final recipient does not know the call
					return nil, status.Error(codes.Unimplemented, err.Error())
				}
				if err != nil {
					return nil, status.Error(codes.Unavailable, err.Error())
				}
				return &out, nil
			},
		})
	}
	p.server.RegisterService(desc, nil)
}

// Authenticated reports whether the calling node presented a verified certificate. ctx must be the context
// passed to a Handler.
func Authenticated(ctx context.Context) bool {
	info, ok := peer.FromContext(ctx)
	if !ok {
		return false
	}
	a, ok := info.Addr.(callerAddr)
	return ok && a.conn.authenticated
}

// Call sends a request to a member and returns the response. Every error wraps ErrUnreachable.
func (p *Port) Call(ctx context.Context, member, name string, body []byte) ([]byte, error) {
	c, err := p.client(member)
	if err != nil {
		return nil, err
	}
	return invoke(ctx, c, name, body)
}

// CallAddress is like Call, but calls whichever node listens at address, over a dedicated connection.
func (p *Port) CallAddress(ctx context.Context, address, name string, body []byte) ([]byte, error) {
	var refused atomic.Pointer[error] // keeps the typed dial error, which gRPC would reduce to text
	c, err := p.newClient(func(ctx context.Context) (net.Conn, error) {
		c, err := p.connect(ctx, address, hello{Cluster: p.cfg.Cluster(), From: p.cfg.Self, Kind: kindCall})
		if errors.Is(err, ErrRefused) || errors.Is(err, ErrSelf) {
			refused.Store(&err)
		}
		if err != nil {
			return nil, err // avoid a typed nil in the interface
		}
		return c, nil
	})
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	out, err := invoke(ctx, c, name, body)
	if r := refused.Load(); err != nil && r != nil {
		err = fmt.Errorf("%w: %w", ErrUnreachable, *r)
	}
	return out, err
}

func invoke(ctx context.Context, c *grpc.ClientConn, name string, body []byte) ([]byte, error) {
	var out []byte
	if err := c.Invoke(ctx, "/"+serviceName+"/"+name, &body, &out); err != nil {
		if status.Code(err) == codes.Unimplemented {
			return nil, fmt.Errorf("%w: %w: %s", ErrUnreachable, ErrUnknownCall, name)
		}
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	return out, nil
}

func (p *Port) client(member string) (*grpc.ClientConn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, ErrClosed)
	}
	if c := p.clients[member]; c != nil {
		return c, nil
	}
	c, err := p.newClient(func(ctx context.Context) (net.Conn, error) {
		return p.dialMember(ctx, hello{Cluster: p.cfg.Cluster(), From: p.cfg.Self, To: member, Kind: kindCall})
	})
	if err == nil {
		p.clients[member] = c
	}
	return c, err
}

// endCallBackoff makes gRPC redial a member now if it is backing off.
func (p *Port) endCallBackoff(member string) {
	p.mu.Lock()
	c := p.clients[member]
	p.mu.Unlock()
	if c != nil && c.GetState() == connectivity.TransientFailure {
		c.ResetConnectBackoff()
	}
}

func (p *Port) newClient(dial func(context.Context) (net.Conn, error)) (*grpc.ClientConn, error) {
	c, err := grpc.NewClient("passthrough:///peer",
		grpc.WithTransportCredentials(insecure.NewCredentials()), // the dialer adds TLS, if configured
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) }),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(rawCodec{}), grpc.MaxCallRecvMsgSize(MaxCallBytes), grpc.MaxCallSendMsgSize(MaxCallBytes)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 500 * time.Millisecond},
			MinConnectTimeout: handshakeTimeout,
		}),
		grpc.WithDisableServiceConfig(), grpc.WithIdleTimeout(0),
	)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	return c, nil
}
