package kafkatest

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Proxy relays plaintext connections to a broker, one request at a time, so that a test can drop or delay a
// single request or response. Clients use it through Dial, because the broker advertises its own address.
type Proxy struct {
	listener  net.Listener
	intercept atomic.Pointer[func(*Request)]
}

// Request is a client's request that the proxy has not yet forwarded.
type Request struct {
	Key   kmsg.Key
	Frame []byte // as it was received, including its length

	client, broker net.Conn
	response       []byte
}

// Forward sends the request to the broker and waits for the response. The client gets the response when the
// interceptor returns, unless the connection is cut.
func (r *Request) Forward() {
	if _, err := r.broker.Write(r.Frame); err == nil {
		r.response = readFrame(r.broker)
	}
}

// Cut closes the client's connection. The request can still be forwarded, as if the network had delayed it.
func (r *Request) Cut() { _ = r.client.Close() }

// Proxy starts a proxy that runs until the test ends.
func (b *Broker) Proxy(t testing.TB) *Proxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &Proxy{listener: listener}
	p.Intercept((*Request).Forward)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { p.relay(ctx, client, b.Addr) })
		}
	})
	t.Cleanup(func() {
		cancel()
		_ = listener.Close()
		running.Wait()
	})
	return p
}

// Intercept makes the proxy pass all further requests to f, concurrently for different connections. If f does
// not forward a request, its connection is closed.
func (p *Proxy) Intercept(f func(*Request)) { p.intercept.Store(&f) }

// Dial connects to the proxy, whatever the address.
func (p *Proxy) Dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, p.listener.Addr().String())
}

func (p *Proxy) relay(ctx context.Context, client net.Conn, addr string) {
	defer client.Close()
	broker, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return
	}
	defer broker.Close()
	defer context.AfterFunc(ctx, func() { _, _ = client.Close(), broker.Close() })()
	for {
		frame := readFrame(client)
		if frame == nil {
			return
		}
		r := &Request{Key: kmsg.Key(binary.BigEndian.Uint16(frame[4:])), Frame: frame, client: client, broker: broker}
		(*p.intercept.Load())(r)
		if r.response == nil {
			return
		}
		if _, err := client.Write(r.response); err != nil {
			return
		}
	}
}

// readFrame returns a request or response with its length prefix, or nil if the connection has failed.
func readFrame(conn net.Conn) []byte {
	var length [4]byte
	if _, err := io.ReadFull(conn, length[:]); err != nil {
		return nil
	}
	frame := append(length[:], make([]byte, binary.BigEndian.Uint32(length[:]))...)
	if _, err := io.ReadFull(conn, frame[4:]); err != nil {
		return nil
	}
	return frame
}
