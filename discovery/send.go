package discovery

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"
)

// Request is a request to any suitable node. It must be idempotent, as the whole coordinator API is,
// because a node that drops the connection may already have executed it.
type Request struct {
	Key    string // the id of the request's transaction; may be empty
	Method string
	Path   string // relative to the base URL, including the query
	Body   []byte // JSON; may be nil
	// Wait is how long the node may take to respond. It is sent in the Assent-Timeout header, and capped
	// by the context's deadline. The default is 20s.
	Wait     time.Duration
	MaxBytes int64 // bounds the response body; default: 32 MiB
	// To, if set, receives the body of a 200 response as a stream, with no size limit, and Answer.Body is
	// empty. If the stream ends early, no other node is tried; see ErrCutOff.
	To io.Writer
	// Cluster is the id of the only cluster that may serve the request. The default is the cluster of the
	// configured nodes.
	Cluster string
	// Reason is the operator's reason for the request, for the audit trail. It may be empty.
	Reason string
	// TraceParent and TraceState are the W3C Trace Context headers. They may be empty.
	TraceParent, TraceState string
	// Batchable lets a submission (POST /v1/transactions) share one HTTP request with others that are sent at
	// the same moment. It has no effect with Config.HTTPClient.
	Batchable bool

	anonymous   bool // send the request without the token
	maybeTaken  bool
	gotNotReady bool
}

// MaybeTaken reports whether the request was sent to a node that did not respond, and so may have taken
// effect or may still do so. A Request must be used by one goroutine at a time.
func (r *Request) MaybeTaken() bool { return r.maybeTaken }

// GotNotReady reports whether any node has responded to the request with NOT_READY or NOT_LEADER. That node accepted
// nothing, but it could not look for other copies of the request. A proxy may have sent one to another node, and lost
// its response.
func (r *Request) GotNotReady() bool { return r.gotNotReady }

// neverSent reports whether err means that no connection was established.
func neverSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && (op.Op == "dial" || op.Op == "proxyconnect") ||
		errors.As(err, new(*tls.CertificateVerificationError)) || errors.Is(err, http.ErrSchemeMismatch)
}

// Answer is a node's HTTP response, with any status.
type Answer struct {
	Status int
	Header http.Header
	Body   []byte
	Node   string // base URL, without the password if it has one
}

var (
	// ErrClosed means that the Nodes are closed.
	ErrClosed = errors.New("closed")
	// ErrTooLarge means that the response exceeds Request.MaxBytes.
	ErrTooLarge = errors.New("the answer is over the limit")
	// ErrCutOff means that Request.To received only part of the response.
	ErrCutOff = errors.New("the answer was cut off")

	errUnready = errors.New("it is not ready")
	errSilent  = errors.New("the node stopped responding")
)

const (
	forwardedHeader = "Assent-Forwarded" // names the node that executed a forwarded request
	defaultWait     = 20 * time.Second
	defaultMaxBytes = 32 << 20
	// grace is the extra time that a node gets beyond Request.Wait.
	grace = 5 * time.Second
	// probeAfter is how long a request is in flight before its node is probed. The request may be waiting
	// for a lock, or the node may have died silently.
	probeAfter = time.Second
	// maxMisdirected bounds how often a request may unexpectedly reach another cluster.
	maxMisdirected = 8
)

// Do sends a request to the most suitable node, and fails over to other nodes that may be healthy, trying
// each at most once. It returns the first response other than "not ready". Failing that, it returns the
// last "not ready" response, or the last error. It never uses a node of another cluster; see ErrMixed and
// ErrOtherCluster.
func (n *Nodes) Do(ctx context.Context, r *Request) (*Answer, error) {
	began := time.Now()
	if err := n.ready(ctx); err != nil {
		return nil, err
	}
	if err := n.survey(ctx); err != nil {
		return nil, err
	}
	var (
		tried       []*endpoint
		hint        string
		unready     *Answer
		last        error
		misdirected int
	)
	for {
		e := n.pick(r.Key, hint, tried)
		if e == nil {
			if unready != nil {
				return unready, nil
			}
			return nil, last
		}
		cluster, err := n.targetCluster(ctx, e, r, began)
		if err != nil {
			if ctx.Err() != nil || errors.Is(err, ErrMixed) || errors.Is(err, ErrOtherCluster) || errors.Is(err, ErrClosed) {
				return nil, after(err, last)
			}
			if refused, ok := errors.AsType[*unreadyError](err); ok {
				unready = refused.response
			}
			if !errors.Is(last, errForeign) { // keep errForeign, which says what to fix
				last = err
			}
			tried = append(tried, e)
			continue
		}
		response, err := n.attempt(ctx, e, r, cluster)
		if err != nil && !neverSent(err) || err == nil && response.fromProxy() {
			n.recordLostResponse(r, cluster)
		}
		if err == nil && !n.recordResponse(e, r, response, cluster) {
			// Another cluster has just taken over this address. A 421 means that it rejected the request.
			if response.Status != http.StatusMisdirectedRequest {
				n.recordLostResponse(r, cluster)
			}
			misdirected++
			if misdirected > maxMisdirected {
				return nil, fmt.Errorf("%s: %w", e.name, errForeign)
			}
			continue
		}
		leader, elsewhere := "", false
		if err == nil {
			leader, elsewhere = response.failover()
		}
		switch {
		case err != nil && ctx.Err() != nil:
			n.suspect(e)
			return nil, after(err, last)
		case errors.Is(err, ErrTooLarge), errors.Is(err, ErrCutOff):
			return nil, after(err, last) // not the node's fault, or too late to try another
		case err != nil:
			n.markFailed(e, err)
			last = err
		case !elsewhere:
			n.markHealthy(e, len(tried) == 0)
			if r.Key != "" && response.Header.Get(forwardedHeader) != "" {
				n.markLeaderMoved() // another node leads that shard
			}
			return response, nil
		default:
			if leader != "" {
				hint = n.followHint(ctx, e, leader)
			}
			n.markFailed(e, errUnready)
			if why := response.Refusal().Reason; why == ReasonNotReady || why == ReasonNotLeader {
				r.gotNotReady = true
			}
			unready = response
		}
		tried = append(tried, e)
	}
}

// after appends last, an earlier error from another node, to err as text only.
func after(err, last error) error {
	if last == nil {
		return err
	}
	return fmt.Errorf("%w; before that: %s", err, last.Error())
}

// fromProxy reports whether a proxy reports that it got no response, or none in time.
func (a *Answer) fromProxy() bool {
	switch a.Status {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return a.Refusal().Reason == ""
	}
	return false
}

// failover reports whether another node might serve the request, and returns the leader hint, if any.
func (a *Answer) failover() (leader string, yes bool) {
	switch a.Status {
	case http.StatusBadGateway: // from a proxy
		return "", true
	case http.StatusServiceUnavailable:
	default:
		return "", false
	}
	refusal := a.Refusal()
	switch refusal.Reason {
	case ReasonUpgradePending, ReasonClusterHeld, ReasonOverloaded:
		return "", false // the other nodes would respond the same way
	}
	if refusal.Details["cause"] == "service_down" { // the node is healthy, and the submission waits for a service
		return "", false
	}
	return refusal.Leader, true
}

// attempt sends a request to one node, and abandons it if the node stops responding to probes.
func (n *Nodes) attempt(ctx context.Context, e *endpoint, r *Request, cluster string) (*Answer, error) {
	wait := r.Wait
	if wait <= 0 {
		wait = defaultWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait+grace)
	defer cancel()
	ctx, abandon := context.WithCancelCause(ctx)
	defer abandon(nil)
	watched, stopWatching := context.WithCancel(ctx)
	defer stopWatching()
	watchdog := time.AfterFunc(probeAfter, func() { n.watch(watched, e, abandon) })
	defer watchdog.Stop()
	begun := func() {}
	if r.To != nil {
		begun = stopWatching // the stream may saturate the link and make probes fail
	}
	token, certified := n.login.token.Get(), n.login.tls.Get()
	response, err := n.exchange(ctx, e, r, cluster, begun)
	if err == nil && response.Status == http.StatusUnauthorized && response.from(cluster) &&
		(n.login.token.Fresh() != token || n.login.tls.Fresh() != certified) {
		response, err = n.send(ctx, e, r, cluster, begun) // the credentials were just renewed
	}
	if err != nil && errors.Is(context.Cause(ctx), errSilent) {
		err = fmt.Errorf("%s %s at %s: %w", r.Method, r.Path, e.name, errSilent)
	}
	return response, err
}

// watch probes a node for as long as a request to it is in flight.
func (n *Nodes) watch(ctx context.Context, e *endpoint, abandon context.CancelCauseFunc) {
	n.mu.Lock()
	if n.closed {
		n.mu.Unlock()
		return
	}
	n.wg.Add(1)
	n.mu.Unlock()
	defer n.wg.Done()
	next := time.NewTicker(probeAfter)
	defer next.Stop()
	for ctx.Err() == nil {
		if !n.alive(ctx, e) && ctx.Err() == nil {
			abandon(errSilent)
			return
		}
		select {
		case <-next.C:
		case <-ctx.Done():
			return
		case <-n.ctx.Done():
			return
		}
	}
}

// wait returns how long the node may take to respond.
func (r *Request) wait(ctx context.Context) time.Duration {
	wait := r.Wait
	if wait <= 0 {
		wait = defaultWait
	}
	if end, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(end))
	}
	return wait
}

func (r *Request) maxBytes() int64 {
	if r.MaxBytes <= 0 {
		return defaultMaxBytes
	}
	return r.MaxBytes
}

// roundTrip starts one HTTP request, addressed to cluster if that is not empty. All traffic to a
// coordinator goes through it.
func (n *Nodes) roundTrip(ctx context.Context, e *endpoint, r *Request, cluster string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, r.Method, e.base+r.Path, bytes.NewReader(r.Body))
	if err != nil {
		return nil, err
	}
	if r.Path == batchPath {
		req.Header.Set("Content-Type", linesContentType)
	} else if r.Body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if r.Reason != "" {
		req.Header.Set("Assent-Reason", url.PathEscape(r.Reason))
	}
	if r.TraceParent != "" {
		req.Header.Set("Traceparent", r.TraceParent)
	}
	if r.TraceState != "" {
		req.Header.Set("Tracestate", r.TraceState)
	}
	if token := n.login.token.Get(); token != "" && !r.anonymous {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	if cluster != "" {
		req.Header.Set(clusterHeader, cluster)
	}
	if wait := r.wait(ctx); wait >= minWait {
		req.Header.Set("Assent-Timeout", wait.Round(time.Millisecond).String())
	}
	return e.client.Do(req)
}

// send performs one HTTP request and reads its response. begun is called when the response headers arrive.
func (n *Nodes) send(ctx context.Context, e *endpoint, r *Request, cluster string, begun func()) (*Answer, error) {
	resp, err := n.roundTrip(ctx, e, r, cluster)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }() // the body was read or is not needed
	begun()
	response := &Answer{Status: resp.StatusCode, Header: resp.Header, Node: e.redacted}
	if r.To != nil && response.Status == http.StatusOK {
		if !response.from(cluster) {
			return response, nil // the response is from the wrong cluster
		}
		if got, err := io.Copy(r.To, resp.Body); err != nil {
			return nil, fmt.Errorf("%w after %d bytes: %w", ErrCutOff, got, err)
		}
		return response, nil
	}
	limit := r.maxBytes()
	response.Body, err = io.ReadAll(io.LimitReader(resp.Body, limit+1))
	switch {
	case err != nil:
		return nil, err
	case int64(len(response.Body)) > limit:
		return nil, fmt.Errorf("%w of %d bytes", ErrTooLarge, limit)
	}
	return response, nil
}

// minWait is the shortest Assent-Timeout that the API accepts.
const minWait = 10 * time.Millisecond
