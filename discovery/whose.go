package discovery

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file is about whose a node is. What counts is where the configured nodes lead: the first
// request finds out which cluster that is. From then on every request names it, and a node gets
// one only once it has said that it is of that cluster: an address that was told, or that was
// right yesterday, may be anybody's. Coordinators that read the header refuse what is not for
// them; for the others the question before the request has to do.

// clusterHeader names the cluster that a request is meant for, and the one that answers.
const clusterHeader = "Assent-Cluster"

var (
	// ErrMixed: the configured nodes are of different clusters. Nothing is sent to any.
	ErrMixed = errors.New("the endpoints are of different clusters")
	// ErrOtherCluster: what the request is about is not known to belong to the cluster that the
	// configured nodes lead to.
	ErrOtherCluster = errors.New("it is about another cluster")

	errNameless = errors.New("it does not say of which cluster it is")
	errForeign  = errors.New("it is of another cluster")
)

const (
	// sureFor is how long a node is believed to be whose it said, if its answers do not tell.
	sureFor = 30 * time.Second
	// surveyGrace is what the other configured nodes get to contradict the first that answers.
	surveyGrace = 200 * time.Millisecond
	// missedFor is how long a cluster may be silent before the configured nodes that it has lost
	// to another one are followed there.
	missedFor = 5 * time.Second
)

// inquiry is a question to a node: who is there?
type inquiry struct {
	done  chan struct{} // closed at the end
	ended time.Time     // under the lock of Nodes; zero: it is under way
	err   error         // read after done: there was no answer, or one of no use
	named bool          // likewise: it has said of which cluster it is
	taken bool          // likewise: nobody needs to be asked any more
}

// unreadyError is a node that answers, but that it is of no use now.
type unreadyError struct{ answer *Answer }

func (*unreadyError) Error() string { return errUnready.Error() }

// inquireLocked asks a node, once for all who want to know. It is nil after Close.
func (n *Nodes) inquireLocked(e *endpoint) *inquiry {
	if e.inquiry == nil || !e.inquiry.ended.IsZero() {
		q := &inquiry{done: make(chan struct{})}
		if !n.goLocked(func() { n.inquire(e, q) }) {
			return nil
		}
		e.inquiry = q
	}
	return e.inquiry
}

func (n *Nodes) inquire(e *endpoint, q *inquiry) {
	ctx, cancel := context.WithTimeout(n.ctx, learnTimeout)
	defer cancel()
	answer, err := n.askWho(ctx, e)
	n.mu.Lock()
	defer n.mu.Unlock()
	defer close(q.done)
	q.ended = time.Now()
	named := ""
	if err == nil {
		named = answer.Header.Get(clusterHeader)
		switch answer.Status {
		case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
			if named == "" && e.seed && e.cluster == "" {
				return // its answer to the request itself tells more
			}
			if named == "" {
				err = &unreadyError{answer}
			}
		}
	}
	if err != nil {
		if q.err = err; n.ctx.Err() == nil {
			n.failedLocked(e, err)
		}
		return
	}
	e.view = nil
	if answer.Status == http.StatusOK {
		v := &view{}
		if err = json.Unmarshal(answer.Body, v); err == nil {
			named = cmp.Or(named, v.Cluster)
			err = v.check()
		}
		if err == nil {
			e.view = v
		} else {
			n.log.Debug("assent: the answer of /v1/cluster is of no use", "node", e.name, "error", err)
		}
	}
	e.told = q.ended
	if named != "" {
		n.namedLocked(e, named)
	}
	q.named, q.taken = named != "", err == nil && (named == "" || answer.Status != http.StatusUnauthorized)
	if n.cluster != "" { // else whoever waits decides, when others have been heard, too
		told := e.view != nil
		q.taken = n.believeLocked(e) == nil && told
	}
}

// askWho asks without the token, since anybody may be there. A node with logins tells no more than
// its cluster then, and is asked again with the token if that is ours.
func (n *Nodes) askWho(ctx context.Context, e *endpoint) (*Answer, error) {
	r := &Request{Method: http.MethodGet, Path: "/v1/cluster", MaxBytes: maxClusterBytes, anonymous: true}
	answer, err := n.send(ctx, e, r, "", func() {})
	if err != nil || !n.cfg.Credentials.hasToken() {
		return answer, err
	}
	var v view
	_ = json.Unmarshal(answer.Body, &v) // else it tells nothing
	named := cmp.Or(answer.Header.Get(clusterHeader), v.Cluster)
	n.mu.Lock()
	ours := named != "" && (named == n.cluster || n.cluster == "" && n.onlyLocked() == e)
	gateway := named == "" && e.seed && answer.Status == http.StatusUnauthorized
	n.mu.Unlock()
	if gateway || ours && len(v.Nodes) == 0 && !n.cfg.Static {
		r.anonymous = false
		if full, err := n.send(ctx, e, r, named, func() {}); err == nil && full.Status == http.StatusOK {
			return full, nil
		}
	}
	return answer, nil
}

// namedLocked notes of which cluster a node says that it is.
func (n *Nodes) namedLocked(e *endpoint, cluster string) {
	e.left = n.cluster != "" && cluster != n.cluster && (e.left || e.cluster == n.cluster)
	e.cluster, e.told, e.heard = cluster, time.Now(), time.Now()
}

// survey asks the configured nodes, so that those of different clusters are found out before
// anything is done in one of them. It ends when all have been heard, or soon after the first.
func (n *Nodes) survey(ctx context.Context) error {
	n.mu.Lock()
	if n.cfg.Static && len(n.seeds) == 1 {
		n.mu.Unlock()
		return nil // wherever it leads is right
	}
	heard, asked := make(chan *inquiry, maxAskedNodes), 0
	for _, e := range n.seeds[:min(len(n.seeds), maxAskedNodes)] {
		if n.cluster != "" || !e.told.IsZero() || e.failures > 0 {
			continue
		}
		if q := n.inquireLocked(e); q != nil && n.goLocked(func() { <-q.done; heard <- q }) {
			asked++
		}
	}
	n.mu.Unlock()
	if asked == 0 {
		return nil
	}
	var enough <-chan time.Time
	var last error
	for range asked {
		select {
		case q := <-heard:
			if q.err != nil {
				last = q.err
			}
			if (q.taken || q.named) && enough == nil {
				timer := time.NewTimer(surveyGrace)
				defer timer.Stop()
				enough = timer.C
			}
			continue
		case <-enough:
		case <-ctx.Done():
			return after(fmt.Errorf("ask who is there: %w", ctx.Err()), last)
		}
		break
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, e := range n.seeds {
		if e.told.IsZero() || n.cluster != "" { // or somebody else has decided
			continue
		}
		if n.current == nil {
			n.current = e
		}
		if e.inquiry != nil && e.inquiry.taken {
			n.stale, n.learned = false, e.told
		}
		if e.cluster != "" {
			return n.believeLocked(e)
		}
	}
	return nil
}

// whose returns the cluster that a request is to name at a node, which is asked first if it is
// not sure whose it is. What was heard since the request began is new enough.
func (n *Nodes) whose(ctx context.Context, e *endpoint, r *Request, began time.Time) (string, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cfg.Static && n.cluster == "" && r.Cluster == "" && n.onlyLocked() == e {
		return "", nil
	}
	if err := n.identifyLocked(ctx, e, began); err != nil {
		return "", err
	}
	switch {
	case r.Cluster == "":
		if ms, ok := madeAt(r.Key); ok && ms <= n.replaced {
			return "", fmt.Errorf("%w: transaction %s may have begun before the endpoints led to %s, which cannot say what became of it", ErrOtherCluster, r.Key, n.cluster)
		}
	case e.cluster == "":
		return "", fmt.Errorf("%s: %w, and only %s may answer", e.name, errNameless, r.Cluster)
	case e.cluster != r.Cluster:
		return "", fmt.Errorf("%w: only %s may answer, and %s is of %s", ErrOtherCluster, r.Cluster, e.name, e.cluster)
	}
	return n.cluster, nil
}

// identifyLocked asks a node of which cluster it is, unless it is sure, and returns an error if it
// is not of ours. The lock is given back meanwhile.
func (n *Nodes) identifyLocked(ctx context.Context, e *endpoint, began time.Time) error {
	if time.Since(e.told) >= sureFor {
		q := e.inquiry
		if q == nil || q.ended.Before(began) { // or it is under way
			q = n.inquireLocked(e)
		}
		if q == nil {
			return ErrClosed
		}
		n.mu.Unlock()
		select {
		case <-q.done:
		case <-ctx.Done():
		}
		n.mu.Lock()
		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("ask %s of which cluster it is: %w", e.name, ctx.Err())
		case q.err != nil:
			return q.err
		}
	}
	return n.believeLocked(e)
}

// believeLocked takes what a node has told of itself and the others, if it is of the cluster that
// the configured nodes lead to.
func (n *Nodes) believeLocked(e *endpoint) error {
	switch {
	case e.cluster == "" && !e.seed:
		return n.leaveLocked(e, errNameless)
	case e.cluster == "": // an older coordinator, or behind a gateway: it was configured
		return nil
	case n.cluster == "":
		for _, other := range n.seeds {
			if other.cluster != "" && other.cluster != e.cluster && !other.told.IsZero() {
				return n.mixedLocked(e, other)
			}
		}
		if !e.seed {
			return n.leaveLocked(e, errNameless)
		}
		n.cluster = e.cluster
	case e.cluster != n.cluster && e.seed && n.missedLocked(e):
		n.log.Warn("assent: the endpoints lead to another cluster than before: new transactions go there", "node", e.name, "cluster", e.cluster, "before", n.cluster)
		n.cluster, n.replaced = e.cluster, n.busy
		n.restored, n.leaders, n.members, n.former, n.current, n.stale = 0, nil, nil, nil, nil, true
		n.forgetLocked()
	case e.cluster != n.cluster && e.seed:
		why := fmt.Errorf("%w, %s, than the other endpoints, which lead to %s: name those of one cluster", errForeign, e.cluster, n.cluster)
		if e.failures == 0 {
			n.log.Warn("assent: an endpoint is left out", "node", e.name, "error", why)
		}
		return n.leaveLocked(e, why)
	case e.cluster != n.cluster:
		return n.leaveLocked(e, errForeign)
	}
	if v := e.view; v != nil {
		if e.view = nil; !n.cfg.Static {
			return n.takeLocked(e, v)
		}
	}
	return nil
}

// mixedLocked refuses to choose. Everything is asked anew next time: it may be mended by then.
func (n *Nodes) mixedLocked(a, b *endpoint) error {
	err := fmt.Errorf("%w: %s is of %s, %s is of %s; name those of one cluster", ErrMixed, a.name, a.cluster, b.name, b.cluster)
	n.log.Warn("assent: nothing is sent", "error", err)
	for _, e := range n.seeds {
		e.told = time.Time{}
	}
	n.mixed, n.reseed = true, true
	return err
}

// missedLocked reports whether the cluster has gone from where the configured nodes lead, as one of
// them says that is of another: somebody began anew there, say. It has not as long as a node of
// it was heard lately, or a configured one stands for it, unless this one did so, too.
func (n *Nodes) missedLocked(e *endpoint) bool {
	for _, other := range n.known { // in any order
		if other != e && other.cluster == n.cluster && (time.Since(other.heard) < missedFor || other.seed && !e.left) {
			return false
		}
	}
	return true
}

// leaveLocked has nothing more sent to a node that is not ours, for now, and returns why.
func (n *Nodes) leaveLocked(e *endpoint, why error) error {
	n.failedLocked(e, why)
	is := func(other *endpoint) bool { return other == e }
	n.members, n.former = slices.DeleteFunc(n.members, is), slices.DeleteFunc(n.former, is)
	for i := range n.leaders {
		if n.leaders[i].endpoint == e {
			n.leaders[i].endpoint = nil
		}
	}
	n.forgetLocked()
	return fmt.Errorf("%s: %w", e.name, why)
}

// answered notes whose an answer is, and reports whether it is from whom the request was meant
// for: else it is of no use, and the node has refused the request if it says so.
func (n *Nodes) answered(e *endpoint, r *Request, a *Answer, meant string) bool {
	named := a.Header.Get(clusterHeader)
	n.mu.Lock()
	defer n.mu.Unlock()
	if named == "" {
		if e.cluster == meant {
			e.heard = time.Now()
		}
	} else {
		n.namedLocked(e, named)
		if meant == "" {
			_ = n.believeLocked(e) // it was asked already
		}
	}
	ours := a.from(meant)
	if ours {
		n.takenLocked(r, meant)
	}
	return ours
}

// from reports whether an answer may be from the cluster that the request was meant for.
func (a *Answer) from(meant string) bool {
	named := a.Header.Get(clusterHeader)
	return meant == "" || named == "" || strings.EqualFold(named, meant)
}

// lost notes that a request may have been taken, though nobody has answered.
func (n *Nodes) lost(r *Request, meant string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	r.maybeTaken = true
	n.takenLocked(r, meant)
}

// takenLocked notes that a cluster may have taken a request: if another one is found in its
// place, transactions that are not younger than the last one are not this one's.
func (n *Nodes) takenLocked(r *Request, meant string) {
	if meant == "" || meant == n.cluster {
		n.busy = time.Now().UnixMilli()
	} else if ms, ok := madeAt(r.Key); ok { // it has been replaced while the request was out
		n.replaced = max(n.replaced, ms)
	}
}

// Cluster is the id of the cluster that the configured nodes lead to; empty: it is not known yet.
func (n *Nodes) Cluster() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cluster
}

// madeAt is when the id of a transaction was made, a UUIDv7, in Unix time in milliseconds.
func madeAt(id string) (int64, bool) {
	if len(id) != 36 {
		return 0, false
	}
	ms, err := strconv.ParseInt(id[:8]+id[9:13], 16, 64)
	return ms, err == nil
}
