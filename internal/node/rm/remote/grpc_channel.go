package remote

import (
	"context"
	"errors"
	"io"
	"net"
	"net/url"
	"os"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpccredentials "google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/assent-tx/assent/internal/node/rm"
)

const (
	// maxChannelDialTime bounds a dial that several calls share. The dial ends earlier once they have all given up.
	maxChannelDialTime = time.Minute
	// maxAlertWait is how long a failed write waits for the reader to fail too.
	maxAlertWait = time.Second
)

// channel is one connection to a gRPC server. The pool dials it, with the same restrictions, proxies and TLS as for
// HTTP, and grpc-go gets it ready-made. A channel never reconnects. That keeps out grpc-go's backoff, which would delay
// calls long after an outage, and its service configs, which could repeat a call without the coordinator knowing.
type channel struct {
	close func() // ends the dial or the connection, without waiting

	dialed  chan struct{} // closed once the next four fields are final
	dialErr error
	conn    *conn
	socket  *watchedConn
	client  *grpc.ClientConn

	greeted atomic.Bool // a call has been sent, so the server speaks HTTP/2
}

// exchange is the outcome of one call. Exactly one of status and err is set.
type exchange struct {
	status   *status.Status // of a call to which the server or a proxy has responded
	err      error          // why there was no response
	response []byte
	trailer  metadata.MD
	conn     *conn // nil if there was no connection

	// A status code cannot show whether a call has arrived: a closed port and a crash during the call both give
	// UNAVAILABLE. So tracker records what happened on the connection.
	sent       atomic.Bool // the server may have started the call
	gotTrailer atomic.Bool
}

// run dials, and closes the connection when ctx ends.
func (ch *channel) run(ctx context.Context, p *pool, u *url.URL) {
	ch.dialErr = ch.dial(ctx, p, u)
	close(ch.dialed)
	if ch.dialErr != nil {
		return
	}
	<-ctx.Done()
	p.drop(ch.conn) // first, so that Close does not wait for a dead peer
	_ = ch.client.Close()
}

func (ch *channel) dial(ctx context.Context, p *pool, u *url.URL) (err error) {
	ctx, cancel := context.WithTimeout(ctx, maxChannelDialTime)
	defer cancel()
	authority, err := asciiAuthority(u)
	if err == nil && usesTLS(u) {
		err = p.turns.admit(ctx)
	}
	if err != nil {
		return err
	}
	if ch.conn, err = p.dial(ctx, u); err != nil {
		return err
	}
	ch.conn.br, ch.conn.bw = nil, nil // grpc-go has its own buffers
	ch.socket = &watchedConn{Conn: ch.conn.Conn, readFailed: make(chan struct{})}
	ch.client, err = grpc.NewClient("passthrough:///participant",
		grpc.WithContextDialer(ch.socket.dialOnce),
		grpc.WithTransportCredentials(established{insecure.NewCredentials(), usesTLS(u)}),
		grpc.WithAuthority(authority), grpc.WithUserAgent(userAgent), grpc.WithStatsHandler(tracker{}),
		grpc.WithDisableRetry(), grpc.WithDisableServiceConfig(), grpc.WithIdleTimeout(0),
		grpc.WithReadBufferSize(connReadBytes), grpc.WithMaxHeaderListSize(maxHeaderBytes),
		// With dynamic windows, grpc-go would send a ping after most responses.
		grpc.WithStaticStreamWindowSize(rm.MaxResponseBytes), grpc.WithStaticConnWindowSize(rm.MaxResponseBytes),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(bytesCodec{})))
	if err != nil {
		p.drop(ch.conn)
	}
	return err
}

func asciiAuthority(u *url.URL) (string, error) {
	host, err := asciiHost(u.Hostname())
	if host == u.Hostname() {
		return u.Host, err
	}
	return net.JoinHostPort(host, portOf(u)), err
}

// invoke makes one unary call. If ctx ends first, the exchange's error is os.ErrDeadlineExceeded.
func (ch *channel) invoke(ctx context.Context, method string, request []byte) *exchange {
	select {
	case <-ch.dialed:
	case <-ctx.Done():
		return &exchange{err: os.ErrDeadlineExceeded}
	}
	if ch.dialErr != nil {
		return &exchange{err: ch.dialErr}
	}
	x := &exchange{conn: ch.conn}
	err := ch.client.Invoke(context.WithValue(ctx, tracker{}, x), method, request, &x.response, grpc.Trailer(&x.trailer))
	if x.sent.Load() {
		ch.greeted.Store(true)
	}
	switch broken := ch.socket.failure(); {
	case err == nil:
		x.status = statusOK
	case ctx.Err() != nil:
		x.err = os.ErrDeadlineExceeded
	case x.gotTrailer.Load(), x.sent.Load() && broken == nil: // the latter is a proxy's HTTP error, or a reset stream
		x.status = status.Convert(err)
	case broken == nil:
		x.err = errors.New("not sent: " + status.Convert(err).Message())
	case ch.greeted.Load(), deniesCertificate(broken):
		x.err = broken
	default:
		x.err = errNotGRPC
	}
	return x
}

var statusOK = status.New(codes.OK, "")

// watchedConn remembers why a connection has failed, because grpc-go reports only a text.
type watchedConn struct {
	net.Conn
	taken, closed atomic.Bool
	readErr       atomic.Pointer[error] // the first
	readFailed    chan struct{}         // closed once readErr is set
}

// dialOnce hands the connection to grpc-go, and fails when grpc-go tries to reconnect.
func (c *watchedConn) dialOnce(context.Context, string) (net.Conn, error) {
	if c.taken.Swap(true) {
		return nil, errors.New("the connection was closed")
	}
	return c, nil
}

// failure returns nil while the connection is open.
func (c *watchedConn) failure() error {
	if err := c.readErr.Load(); err != nil && !errors.Is(*err, net.ErrClosed) {
		return *err
	}
	if c.closed.Load() {
		return io.ErrUnexpectedEOF
	}
	return nil
}

// Read implements net.Conn.
func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && c.readErr.CompareAndSwap(nil, new(err)) {
		close(c.readFailed)
	}
	return n, err
}

// Write implements net.Conn. A server that rejects our certificate sends a TLS alert and hangs up. If the write failed
// at once, grpc-go would close the connection before its reader has seen that alert.
func (c *watchedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil {
		select {
		case <-c.readFailed:
		case <-time.After(maxAlertWait):
		}
	}
	return n, err
}

// Close implements net.Conn.
func (c *watchedConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}

// established tells grpc-go whether the pool has added TLS, so that requests have the right :scheme.
type established struct {
	grpccredentials.TransportCredentials
	tls bool
}

// Info implements credentials.TransportCredentials.
func (e established) Info() grpccredentials.ProtocolInfo {
	if e.tls {
		return grpccredentials.ProtocolInfo{SecurityProtocol: "tls"}
	}
	return e.TransportCredentials.Info()
}

// tracker records a call's progress in its exchange. It is also the key of that exchange in the call's context.
type tracker struct{}

// TagRPC implements stats.Handler.
func (tracker) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

// TagConn implements stats.Handler.
func (tracker) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

// HandleConn implements stats.Handler.
func (tracker) HandleConn(context.Context, stats.ConnStats) {}

// HandleRPC implements stats.Handler.
func (tracker) HandleRPC(ctx context.Context, event stats.RPCStats) {
	x := ctx.Value(tracker{}).(*exchange)
	switch event.(type) {
	case *stats.Begin: // grpc-go begins again only if the server has certainly not processed the first stream
		x.sent.Store(false)
	case *stats.OutHeader:
		x.sent.Store(true)
	case *stats.InTrailer:
		x.gotTrailer.Store(true)
	}
}

// bytesCodec passes encoded messages through, so that a signature covers exactly the bytes that are sent.
type bytesCodec struct{}

// Name implements encoding.CodecV2. Without a name, the content type is application/grpc, which every server accepts.
func (bytesCodec) Name() string { return "" }

// Marshal implements encoding.CodecV2.
func (bytesCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(v.([]byte))}, nil
}

// Unmarshal implements encoding.CodecV2.
func (bytesCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}
