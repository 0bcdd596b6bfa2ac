package clientsuite

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/text/verbatim"
)

const (
	proxies = 3
	token   = "conformance-token"
)

// scene is the environment of one running case.
type scene struct {
	*conformance.T
	world     *world
	cluster   string
	endpoints []string
	stops     []func()
	markers   []string // each has one effect if the transaction commits, and none otherwise

	mu      sync.Mutex
	fault   fault
	seen    []*exchange
	counts  map[string]int // of seen, by kind
	ids     []string       // of the transactions that the program has named, in order
	delayed []*exchange
}

// newScene returns a scene without proxies, which the first request starts. The caller must close it.
func newScene(t *conformance.T, w *world) *scene {
	return &scene{T: t, world: w, fault: (*exchange).forward, counts: map[string]int{}}
}

func (s *scene) startProxies() {
	s.cluster = s.direct(http.MethodGet, "/v1/cluster", "").header.Get("Assent-Cluster")
	for node := range proxies {
		s.endpoints = append(s.endpoints, s.serve(s.proxy(node)))
	}
}

// serve serves h until the scene is closed, and returns its URL.
func (s *scene) serve(h http.Handler) string {
	url, stop, err := s.world.ports.serve(h)
	if err != nil {
		s.Fatalf("start a proxy: %v", err)
	}
	s.stops = append(s.stops, stop)
	return url
}

func (s *scene) close() {
	for _, stop := range s.stops {
		stop()
	}
}

// inject makes the proxies handle requests with f.
func (s *scene) inject(f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = f
}

// requests returns the requests of a kind that have arrived, or all of them if kind is empty.
func (s *scene) requests(kind string) []*exchange {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.seen), func(x *exchange) bool { return kind != "" && x.kind != kind })
}

// transactions returns the ids that the program has used.
func (s *scene) transactions() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.ids)
}

func newMarker() string { return "m" + strings.ToLower(rand.Text()[:10]) }

// marker returns a new marker, whose effect belongs to the transaction.
func (s *scene) marker() string {
	s.markers = append(s.markers, newMarker())
	return s.markers[len(s.markers)-1]
}

// op returns an operation with one effect, which locks its marker.
func (s *scene) op(service string) *operation { return opOf(service, s.marker()) }

func opOf(service, marker string) *operation {
	return &operation{Service: service, Payload: payload{Marker: marker}, Locks: []lock{{Key: marker, Mode: "exclusive"}}}
}

// action returns an action of the hotel with one effect.
func (s *scene) action(name string) *operation {
	return &operation{Service: hotel, Action: name, Payload: payload{Marker: s.marker()}}
}

// scripted tells the services how to treat op, and returns it.
func (s *scene) scripted(op *operation, how script) *operation {
	s.world.services.with(op.Payload.Marker, func(l *ledger) { l.script = how })
	return op
}

func submit(ops ...*operation) *request { return &request{Submit: &submission{Operations: ops}} }

func run(steps ...step) *request { return &request{Run: steps} }

// send sends a request to the program, and returns the channel that receives its response.
func (s *scene) send(r *request) <-chan []byte {
	if s.endpoints == nil {
		s.startProxies()
	}
	timeout := s.world.timeout.Milliseconds()
	r.Endpoints, r.Token, r.DeadlineMs = s.endpoints, token, cmp.Or(r.DeadlineMs, timeout)
	if r.Submit != nil { // the default might expire on a busy machine
		r.TimeoutMs = cmp.Or(r.TimeoutMs, min(timeout, (10*time.Minute).Milliseconds()))
	}
	responses := s.world.program.number(r)
	line, err := verbatim.JSON(r)
	if err != nil {
		s.Fatalf("encode the request: %v", err)
	}
	line = append(line, '\n')
	s.Logf("to the program: %s", conformance.Excerpt(line))
	s.world.program.write(line)
	return responses
}

// ask sends a request to the program, whose response must have one of the outcomes.
func (s *scene) ask(r *request, outcomes ...string) *response { return s.await(s.send(r), outcomes...) }

// await waits for the response to a request that was sent, which must have one of the outcomes.
func (s *scene) await(responses <-chan []byte, outcomes ...string) *response {
	const cleanup = 15 * time.Second // a client may roll back after its deadline
	line, err := s.world.program.await(responses, s.world.timeout+cleanup)
	if err != nil {
		s.Fatalf("%v", err)
	}
	s.Logf("from the program: %s", conformance.Excerpt(line))
	got := &response{}
	if err := json.Unmarshal(line, got); err != nil {
		s.Fatalf("the program's response is malformed: %v", err)
	}
	if !slices.Contains(outcomes, got.Outcome) {
		s.Fatalf("the outcome is %q; want one of %q", got.Outcome, outcomes)
	}
	return got
}

// play is like ask, and also checks that the outcome is true.
func (s *scene) play(r *request, outcomes ...string) *response {
	got := s.ask(r, outcomes...)
	s.judge(got)
	return got
}

// judge compares a reported outcome with what has happened.
func (s *scene) judge(got *response) {
	winner, ids := s.settle(), s.transactions()
	switch got.Outcome {
	case committed, replayed:
		if winner == "" {
			s.Fatalf("the outcome is %q, but no transaction has committed", got.Outcome)
		}
	case unknown:
	default:
		if winner != "" {
			s.Fatalf("the outcome is %q, but transaction %s has committed", got.Outcome, winner)
		}
	}
	if got.Outcome == rejected || got.Outcome == thrown || len(ids) == 0 {
		return
	}
	if want := cmp.Or(winner, ids[len(ids)-1]); got.ID != want {
		s.Fatalf("the reported id is %q; want %s", got.ID, want)
	}
}

func (s *scene) deliverDelayed() {
	s.mu.Lock()
	delayed := s.delayed
	s.delayed = nil
	s.mu.Unlock()
	for _, x := range delayed {
		r := s.direct(x.req.Method, x.req.URL.Path, x.body)
		s.noteID(member(r.body, "id"))
		s.Logf("the lost %s request arrives late, and gets %d", x.kind, r.status)
	}
}

// settle delivers the delayed requests, ends the program's transactions, and checks their effects. It returns the
// id of the one that has committed, if any.
func (s *scene) settle() (winner string) {
	s.deliverDelayed()
	for _, id := range s.transactions() {
		switch {
		case s.end(id) != committed:
		case winner != "":
			s.Fatalf("the work has committed twice, in transactions %s and %s", winner, id)
		default:
			winner = id
		}
	}
	want := 0
	if winner != "" {
		want = 1
	}
	for _, marker := range s.markers {
		var got int
		// An action after the commit may follow the end of its transaction.
		conformance.Poll(s.world.timeout, func() bool {
			got = s.effects(marker)
			return got >= want || !s.sendsMessages(winner)
		})
		if got != want {
			s.Fatalf("marker %s has %d effects; want %d", marker, got, want)
		}
	}
	return winner
}

// view is the coordinator's description of a transaction.
type view struct {
	State    string
	Abort    struct{ Reason string }
	Labels   map[string]string
	Branches []struct{ Service, When, Order string }
	WaitsFor *struct{} `json:"waits_for"`

	IdempotencyKey string `json:"idempotency_key"`
}

// get looks up a transaction. Its state is empty if the coordinator does not know it.
func (s *scene) get(id string) *view {
	v := &view{}
	if r := s.direct(http.MethodGet, "/v1/transactions/"+id, ""); r.status == http.StatusOK {
		if err := json.Unmarshal([]byte(r.body), v); err != nil {
			s.Fatalf("look up transaction %s: %v", id, err)
		}
	}
	return v
}

func (s *scene) sendsMessages(id string) bool {
	for _, b := range s.get(id).Branches {
		if b.When == "after_commit" {
			return true
		}
	}
	return false
}

// end waits for a transaction to end, and returns its state. It rolls it back if its commit was not requested.
func (s *scene) end(id string) (state string) {
	if !conformance.Poll(s.world.timeout, func() bool {
		state = s.get(id).State
		if state == "active" {
			s.direct(http.MethodPost, "/v1/transactions/"+id+"/rollback", "{}")
		}
		return state == "" || state == committed || state == aborted
	}) {
		s.Fatalf("transaction %s does not end: %s", id, s.direct(http.MethodGet, "/v1/transactions/"+id, "").body)
	}
	if db := s.world.db; db != nil {
		ctx, cancel := context.WithTimeout(context.Background(), s.world.timeout)
		defer cancel()
		if names, err := db.Prepared(ctx, id); err != nil || len(names) > 0 {
			s.Fatalf("transaction %s is %s, but the database still has %q prepared (error: %v)", id, state, names, err)
		}
	}
	return state
}

// effects counts the effects under a marker, at the services and in the database.
func (s *scene) effects(marker string) (n int) {
	s.world.services.with(marker, func(l *ledger) { n = l.effects })
	if s.world.db == nil {
		return n
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.world.timeout)
	defer cancel()
	rows, err := s.world.db.Effects(ctx, marker)
	if err != nil {
		s.Fatalf("count effects: %v", err)
	}
	return n + rows
}

// direct sends a request of the suite's own to the coordinator. Any goroutine may call it. After an error, the
// case has failed and the reply is empty.
func (s *scene) direct(method, path, body string) *reply {
	ctx, cancel := context.WithTimeout(context.Background(), s.world.timeout)
	defer cancel()
	r, err := s.world.send(ctx, method, path, nil, body)
	if err != nil {
		s.Errorf("the suite's own request failed: %v", err)
		return &reply{}
	}
	return r
}

// begin begins a transaction of the suite's own, and returns its id.
func (s *scene) begin() string { return s.beginFor(10 * time.Minute) }

func (s *scene) beginFor(timeout time.Duration) string {
	// Within one millisecond the lower id is the older, and this transaction must be older than the program's next.
	id := conformance.NewID(time.Now().Add(-time.Millisecond))
	if r := s.direct(http.MethodPost,
		"/v1/transactions:begin", fmt.Sprintf(`{"id":%q,"timeout":%q,"idle_timeout":"10m"}`, id, timeout)); r.status != http.StatusOK {
		s.Fatalf("the suite cannot begin a transaction: %s", r.body)
	}
	return id
}

// equal fails the case unless got is want.
func equal[V comparable](s *scene, what string, got, want V) {
	if got != want {
		s.Fatalf("%s is %#v; want %#v", what, got, want)
	}
}
