package shop

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/assent-tx/assent/participant"
)

const paymentService = "payment"

// Charge is the state of an order's payment.
type Charge int

// The states of a payment.
const (
	NotCharged Charge = iota
	Declined
	Charged
	Refunded
)

// card is the payload of a charge.
type card struct {
	Declined bool `json:"declined"`
}

// payment is a payment provider with plain HTTP endpoints, which uses no SDK. It keeps its records in memory, and
// so must not be killed.
type payment struct {
	url     string
	server  *http.Server
	serving sync.WaitGroup

	mu      sync.Mutex
	charges map[string]Charge // by transaction, each of which has one charge
}

func startPayment() (*payment, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &payment{url: "http://" + listener.Addr().String(), charges: map[string]Charge{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /charge", p.charge)
	mux.HandleFunc("POST /refund", p.refund)
	p.server = &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	p.serving.Go(func() { _ = p.server.Serve(listener) }) // until close
	return p, nil
}

func (p *payment) register(ctx context.Context, coordinator string) error {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	return participant.Register(ctx, client, coordinator, paymentService, participant.Registration{
		Actions: map[string]participant.ActionEndpoints{"charge": {Do: p.url + "/charge", Undo: p.url + "/refund"}},
	})
}

func (p *payment) charge(w http.ResponseWriter, r *http.Request) {
	var c card
	if err := json.NewDecoder(io.LimitReader(r.Body, 1<<10)).Decode(&c); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if !c.Declined {
		p.advance(r, NotCharged, Charged)
		return
	}
	p.advance(r, NotCharged, Declined)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusUnprocessableEntity)
	_, _ = io.WriteString(w, `{"refused":true,"reason":"the card was declined"}`) // the coordinator retries if this is lost
}

func (p *payment) refund(_ http.ResponseWriter, r *http.Request) { p.advance(r, Charged, Refunded) }

// advance changes the state of the request's transaction only if it is from, which makes calls idempotent.
func (p *payment) advance(r *http.Request, from, to Charge) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if id := r.Header.Get("Assent-Transaction"); p.charges[id] == from {
		p.charges[id] = to
	}
}

func (p *payment) read() map[string]Charge {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.charges)
}

func (p *payment) close() {
	_ = p.server.Close() // only the listener's error
	p.serving.Wait()
}
