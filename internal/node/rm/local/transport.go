// Package local lets the coordinator call participants in its own process. It follows the participant
// contract, but bypasses HTTP.
package local

import (
	"context"
	"fmt"
	"net/url"
	"sync"
	"sync/atomic"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/rm/queue"
	"github.com/assent-tx/assent/internal/node/telemetry"
)

// Transport implements queue.Transport for in-process participants. Such a participant is registered with the URLs at
// which other nodes reach it. A call stays in the process if its URL has a host and port that were passed to Serve.
// Transport is safe for concurrent use.
type Transport struct {
	Tracer *telemetry.Tracer // for the participants' spans; may be nil; set it before the first call

	ctx    context.Context //nolint:containedctx // ends every call at Close
	cancel context.CancelFunc

	mu     sync.RWMutex
	served map[string]*Participant // by host as written in the URLs ("127.0.0.1:7201")

	roster atomic.Pointer[roster]
}

var _ queue.Transport = (*Transport)(nil)

// NewTransport returns a Transport without participants.
func NewTransport() *Transport {
	ctx, cancel := context.WithCancel(context.Background())
	return &Transport{ctx: ctx, cancel: cancel, served: make(map[string]*Participant)}
}

// Serve routes calls for a host to an in-process participant. A nil p removes the route for later calls.
func (t *Transport) Serve(host string, p *Participant) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p == nil {
		delete(t.served, host)
		return
	}
	t.served[host] = p
}

// Send implements queue.Transport. The participant's context ends at the attempt's deadline. Send waits even for a
// participant that ignores the deadline, since the participant's work may still take effect.
//
// An action may be registered at the participant's address although the participant does not serve that action. Send
// leaves such an action to the HTTP transport.
func (t *Transport) Send(a *queue.Attempt, c *rm.Call, e *rm.Endpoint) (r rm.Result, handled bool) {
	p := t.at(e.URL(c))
	if p == nil || c.Phase.IsAction() && !p.servesAction(c, e.URL(c)) {
		return r, false
	}
	defer t.Tracer.StartAgentSpan(c.Service, c.Phase.String(), c.TraceParent)()
	ctx, cancel := a.Context(t.ctx)
	defer cancel()
	defer func() {
		if v := recover(); v != nil { // as an HTTP server would
			r, handled = indefinite(fmt.Sprintf("the participant panicked: %v", v)), true
		}
	}()
	r = p.call(ctx, c, e.ReadOnly)
	r.Responded, r.Identity = true, c.Identity // no other program can be in between
	if r.Kind == rm.Indefinite && ctx.Err() != nil && t.ctx.Err() == nil && a.AbandonReason() == "" {
		r = rm.TimedOut(c.Phase, a.Timeout())
	}
	return r, true
}

// Serves reports whether a URL is that of an in-process participant.
func (t *Transport) Serves(target string) bool { return t.at(target) != nil }

// at returns the in-process participant for a URL, or nil.
func (t *Transport) at(target string) *Participant {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if len(t.served) == 0 {
		return nil
	}
	u, err := url.Parse(target)
	if err != nil {
		return nil
	}
	return t.served[u.Host]
}

// Close implements queue.Transport.
func (t *Transport) Close() { t.cancel() }
