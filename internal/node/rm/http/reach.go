package rmhttp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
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
	stop := context.AfterFunc(ctx, func() { _ = c.raw.Close() })
	defer stop()
	return reachThroughForwarder(c, u)
}

// reachThroughForwarder sends OPTIONS, because a forwarding proxy connects to a server only for a request. Any
// response from the server will do. The path is the root, since an action's handler might ignore the method.
func reachThroughForwarder(c *conn, u *url.URL) error {
	root := &url.URL{Scheme: u.Scheme, Host: u.Host, Path: "/"}
	req := &http.Request{Method: http.MethodOptions, URL: root, Header: http.Header{"User-Agent": {userAgent}}}
	if credentials := proxyAuthorization(c.forwarder); credentials != "" {
		req.Header.Set("Proxy-Authorization", credentials)
	}
	if err := req.WriteProxy(c); err != nil {
		return fmt.Errorf("proxy %s: %w", c.forwarder.Host, err)
	}
	c.left = maxHeaderBytes
	resp, err := c.readResponse()
	if err != nil {
		return fmt.Errorf("proxy %s: %w", c.forwarder.Host, err)
	}
	resp.conn = c
	body, _ := io.ReadAll(io.LimitReader(resp.reader(), maxExcerptBytes)) // whatever has arrived will do
	if fromProxy(resp, body) {
		return errors.New(proxyFailure(resp).Reason)
	}
	return nil
}
