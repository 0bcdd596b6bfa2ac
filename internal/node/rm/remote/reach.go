package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// Reach checks that this node can open a new connection to the server of u. It uses the proxy, the TLS settings
// and the network restrictions of a call, but makes no call.
func (t *Transport) Reach(ctx context.Context, u *url.URL) error {
	c, err := t.pool.dial(ctx, u)
	if err != nil {
		return err
	}
	defer t.pool.drop(c)
	if c.forwarder == nil {
		return nil
	}
	return sendOptions(ctx, c, u) // a forwarding proxy connects to a server only for a request
}

// Ping is like Reach, but also waits for a response, because the kernel accepts connections for a frozen process.
func (t *Transport) Ping(target string, timeout time.Duration) error {
	u, err := t.parseURL(target)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(t.ctx, timeout)
	defer cancel()
	return t.greet(ctx, u)
}

// greet waits for the response to a request that changes nothing, on a new connection.
func (t *Transport) greet(ctx context.Context, u *url.URL) error {
	if isGRPC(u) {
		return t.checkHealth(ctx, u)
	}
	c, err := t.pool.dial(ctx, u)
	if err != nil {
		return err
	}
	defer t.pool.drop(c)
	if err := sendOptions(ctx, c, u); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	return nil
}

// sendOptions accepts any response from the server. The path is the root, since an action's handler might ignore the method.
func sendOptions(ctx context.Context, c *conn, u *url.URL) error {
	stop := context.AfterFunc(ctx, func() { _ = c.raw.Close() })
	defer stop()
	root := &url.URL{Scheme: u.Scheme, Host: u.Host, Path: "/"}
	req := &http.Request{Method: http.MethodOptions, URL: root, Header: http.Header{"User-Agent": {userAgent}}}
	write, peer := req.Write, u.Host
	if c.forwarder != nil {
		write, peer = req.WriteProxy, "proxy "+c.forwarder.Host
		if credentials := proxyAuthorization(c.forwarder); credentials != "" {
			req.Header.Set("Proxy-Authorization", credentials)
		}
	}
	if err := write(c); err != nil {
		return fmt.Errorf("%s: %w", peer, err)
	}
	c.left = maxHeaderBytes
	resp, err := c.readResponse()
	if err != nil {
		return fmt.Errorf("%s: %w", peer, err)
	}
	resp.conn = c
	body, _ := io.ReadAll(io.LimitReader(resp.reader(), maxExcerptBytes)) // whatever has arrived will do
	if fromProxy(resp, body) {
		return errors.New(proxyFailure(resp).Reason)
	}
	return nil
}
