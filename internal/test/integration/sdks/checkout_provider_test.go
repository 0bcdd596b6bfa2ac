//go:build integration

package sdks

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"
)

// card says how the provider treats a charge.
type card struct {
	delay    time.Duration
	held     bool // the charge lasts until the test releases its order
	flaky    bool // the first attempt gets a 503, although the provider goes on with the charge
	declined bool
}

// late exceeds the 3 s that a call gets unless its action has a timeout.
const late = 4 * time.Second

var cards = map[string]card{
	"good":               {},
	"slow":               {delay: late},
	"very slow":          {delay: 30 * time.Second},
	"flaky":              {flaky: true},
	"held":               {held: true},
	"declined":           {declined: true},
	"declined late":      {declined: true, delay: late},
	"declined very late": {declined: true, delay: 30 * time.Second},
	"declined flaky":     {declined: true, flaky: true},
	"declined held":      {declined: true, held: true},
}

// provider is a mock card provider that honors idempotency keys: a repeated request waits for the first, and gets its
// response. Each instance of a service calls it under /SERVICE/VERSION.
type provider struct {
	url     string
	stopped chan struct{}
	working sync.WaitGroup

	mu           sync.Mutex
	charges      []*charge // a charge's id is its index
	refundKeys   map[string]bool
	effects      []effect
	refundsFail  bool
	refundFailed bool
}

// charge is what the provider stores under an idempotency key.
type charge struct {
	effect
	key            string
	version        string // of the instance that made the first attempt
	attempts       int
	released, done chan struct{}
}

func startProvider(t *testing.T) *provider {
	p := &provider{stopped: make(chan struct{}), refundKeys: map[string]bool{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{service}/{version}/charges", p.serveCharge)
	mux.HandleFunc("POST /{service}/{version}/charges/{id}/refund", p.serveRefund)
	server := httptest.NewServer(mux)
	t.Cleanup(func() {
		close(p.stopped)
		server.Close()
		p.working.Wait()
	})
	p.url = server.URL
	return p
}

func readEffect(w http.ResponseWriter, r *http.Request, kind string) (e effect, key string, ok bool) {
	e, key = effect{service: r.PathValue("service"), kind: kind}, r.Header.Get("Idempotency-Key")
	if err := json.NewDecoder(r.Body).Decode(&e.sale); err != nil || key == "" {
		http.Error(w, fmt.Sprintf("the idempotency key %q, and %v", key, err), http.StatusBadRequest)
		return e, key, false
	}
	return e, key, true
}

func (p *provider) serveCharge(w http.ResponseWriter, r *http.Request) {
	e, key, ok := readEffect(w, r, "charge")
	if !ok {
		return
	}
	p.mu.Lock()
	id := slices.IndexFunc(p.charges, func(c *charge) bool { return c.key == key })
	if id < 0 {
		added := &charge{effect: e, key: key, version: r.PathValue("version"), released: make(chan struct{}), done: make(chan struct{})}
		id, p.charges = len(p.charges), append(p.charges, added)
		p.working.Go(func() { p.work(added) })
	}
	c := p.charges[id]
	c.attempts++
	isFirst := c.attempts == 1
	p.mu.Unlock()

	behavior := cards[c.sale.Card]
	if behavior.flaky && isFirst {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	<-c.done
	if behavior.declined {
		w.WriteHeader(http.StatusPaymentRequired)
		return
	}
	fmt.Fprintf(w, `{"id":"%d"}`, id)
}

// work makes a charge, whether or not a caller still waits for it.
func (p *provider) work(c *charge) {
	defer close(c.done)
	behavior := cards[c.sale.Card]
	var elapsed <-chan time.Time
	if !behavior.held {
		elapsed = time.After(behavior.delay)
	}
	select {
	case <-elapsed:
	case <-c.released:
	case <-p.stopped:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !behavior.declined {
		p.effects = append(p.effects, c.effect)
	}
}

func (p *provider) serveRefund(w http.ResponseWriter, r *http.Request) {
	e, key, ok := readEffect(w, r, "refund")
	if !ok {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch id, err := strconv.Atoi(r.PathValue("id")); {
	case err != nil || id >= len(p.charges) || p.charges[id].sale.Order != e.sale.Order:
		http.NotFound(w, r)
	case p.refundsFail:
		p.refundFailed = true
		w.WriteHeader(http.StatusServiceUnavailable)
	case !p.refundKeys[key]:
		p.refundKeys[key], p.effects = true, append(p.effects, e)
	}
}

// chargeOf returns a copy of an order's first charge, which has no attempts if it has not arrived.
func (p *provider) chargeOf(o *order) charge {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.charges {
		if c.sale.Order == o.ID {
			return *c
		}
	}
	return charge{}
}

// release lets a held charge end. It must have arrived.
func (p *provider) release(o *order) { close(p.chargeOf(o).released) }

func (p *provider) failRefunds(fail bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refundsFail = fail
}

func (p *provider) hasFailedRefund() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.refundFailed
}

// settled waits for the charges that are still running, and returns all charges and refunds.
func (p *provider) settled() []effect {
	p.working.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.effects)
}
