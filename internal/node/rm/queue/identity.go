package queue

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// This file keeps another program at an instance's address from acknowledging that instance's calls. A participant
// echoes its identity in every response, but older ones do not, and a gateway may drop the header:
//
//	               echoes                no echo, and yet the instance renews
//	not required ─────────► required ─────────────────────────────────────────► waived
//	      ▲                    │  ▲                                               │
//	      └── registration ────┘  └────────── only echoes for waiverPeriod ───────┘
//	            changes
//
// A dead instance does not renew. One that does has been downgraded, has a new gateway, or shares its address with
// older processes behind a load balancer.

const (
	waiverPeriod         = 10 * time.Minute
	renewalCheckInterval = time.Second // also the timeout of a check
	// maxRenewalCheckAge keeps checks from being compared across separate outages.
	maxRenewalCheckAge = 2 * time.Minute
	// renewalJitter exceeds the difference between two readings of the same renewal's time.
	renewalJitter = 100 * time.Millisecond
)

// source identifies the program that serves a call. An instance may also register actions that others serve.
type source struct{ instance, base string }

// nameless is the name of the nameless instance in rm.Endpoint.Instances. Its sources also have that name while it is
// the only instance, and so is not listed.
const nameless = "-"

// sourceOf relies on the layout of the SDKs: BASE/PHASE and BASE/actions/NAME/PHASE. Any other action is a source of
// its own.
func sourceOf(instance string, c *rm.Call, e *rm.Endpoint) source {
	instance = cmp.Or(instance, nameless)
	if !c.Phase.IsAction() {
		return source{instance, e.CommitURL[:max(strings.LastIndexByte(e.CommitURL, '/'), 0)]}
	}
	url := e.Actions[c.Action].DoURL
	if at := strings.LastIndex(url, "/actions/"); at >= 0 && strings.HasSuffix(url, "/do") {
		url = url[:at]
	}
	return source{instance, url}
}

// echo is the state of a source that has echoed its identity.
type echo struct {
	// updatedMs is the service's latest UpdatedMs at which the instance still had the registration under which it
	// echoed. The instance's own would not do: the nameless one takes the service's when the others leave.
	updatedMs   uint64
	waivedUntil time.Time // responses without the echo count until then

	// These are zero while the source echoes.
	checkedAt time.Time // when the latest check of its renewal began
	readAt    time.Time // when the latest successful one did
	renewed   time.Time // the result of that check
}

// echoes records which sources echo their identity.
type echoes struct {
	renewed func(ctx context.Context, service, instance string) (time.Time, error) // Config.Renewed

	mu        sync.Mutex
	byService map[string]map[source]*echo
}

// verify returns r, or an indefinite result if the response may have come from another program. e is the instance's
// endpoint, and serviceMs is the UpdatedMs of the whole service.
func (s *echoes) verify(instance string, c *rm.Call, e *rm.Endpoint, serviceMs uint64, r *rm.Result) rm.Result {
	if c.Identity == "" || !r.Responded {
		return *r
	}
	from := sourceOf(instance, c, e)
	switch {
	case r.Identity == c.Identity:
		s.record(c.Service, from, e, serviceMs)
	case r.Identity != "":
		return rm.Misdirected(r, rm.WithURL("it has the identity of other data", e.URL(c)))
	case r.Kind != rm.Indefinite && r.Kind != rm.Done && !c.Phase.IsAction():
		// Only a participant sends a vote or an outcome, and it checks the identity in the call.
	case s.required(c.Service, from, e):
		out := rm.Misdirected(r, rm.WithURL("it lacks the header "+rm.IdentityHeader+", which earlier responses had", e.URL(c)))
		out.Unclear = out.Unclear || r.Kind == rm.Done // the outcome in a status response needs no echo
		return out
	}
	return *r
}

func (s *echoes) record(service string, from source, e *rm.Endpoint, serviceMs uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.byService[service][from]; known != nil && known.updatedMs >= e.UpdatedMs {
		*known = echo{updatedMs: max(known.updatedMs, serviceMs), waivedUntil: known.waivedUntil}
		return
	}
	if s.byService[service] == nil {
		s.byService[service] = map[source]*echo{}
	}
	s.byService[service][from] = &echo{updatedMs: max(e.UpdatedMs, serviceMs)}
}

// required reports whether a response that lacks the echo must have had it. It may block for renewalCheckInterval.
func (s *echoes) required(service string, from source, e *rm.Endpoint) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, now := s.byService[service][from], time.Now()
	switch {
	case known == nil || known.updatedMs < e.UpdatedMs:
		return false
	case now.Before(known.waivedUntil):
		known.waivedUntil = now.Add(waiverPeriod)
		return false
	case s.renewed == nil || from.instance == nameless || now.Sub(known.checkedAt) < renewalCheckInterval:
		return true
	}
	known.checkedAt = now
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), renewalCheckInterval)
	renewed, err := s.renewed(ctx, service, from.instance)
	cancel()
	s.mu.Lock()
	if err == nil && known.checkedAt.Equal(now) {
		// Two readings are compared with each other, because they come from another node's clock.
		if now.Sub(known.readAt) < maxRenewalCheckAge && renewed.Sub(known.renewed) > renewalJitter {
			known.waivedUntil = now.Add(waiverPeriod)
		}
		known.readAt, known.renewed = now, renewed
	}
	return true // even after a waiver: this response may be older than the renewal
}

// forget drops the sources whose registration has changed or is gone.
func (s *echoes) forget(service string, e *rm.Endpoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	instances := e.Instances
	if len(instances) == 0 && (e.CommitURL != "" || len(e.Actions) > 0) { // a removed service has neither
		instances = []rm.Instance{{Name: nameless, Endpoint: *e}}
	}
	for from, known := range s.byService[service] { // order does not matter: sources are independent
		if slices.ContainsFunc(instances, func(in rm.Instance) bool { return in.Name == from.instance && in.UpdatedMs <= known.updatedMs }) {
			known.updatedMs = max(known.updatedMs, e.UpdatedMs)
		} else {
			delete(s.byService[service], from)
		}
	}
	if len(s.byService[service]) == 0 {
		delete(s.byService, service)
	}
}
