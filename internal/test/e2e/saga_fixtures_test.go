//go:build integration

package e2e

// Sagas and outbox messages that are stopped in every state, so that another version of the
// coordinator and of the SDK has to finish them.

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// callFault is what happens to the call at which a saga is stopped.
type callFault int

const (
	requestLost  callFault = iota + 1 // the call hangs and does not reach the service
	responseLost                      // the call takes effect and then hangs
	unavailable                       // the call fails with 503
)

// sagaCase is a transaction, the point at which it is stopped, and how it must end.
type sagaCase struct {
	name    string
	actions string // its operations: keys of sagaOperations

	// By default it is submitted as a whole. An "interactive" one is committed only after the
	// change of version. The clients of "marked" and "unmarked" ones go silent, so the check decides.
	client string

	stopAt   string // a call, such as "pay/do"; empty: none
	fault    callFault
	rollback bool // the client rolls back once "pay/do" or "book/do" hangs

	stopped, ends   string // its state when stopped, and in the end
	hotel, provider string // the effects that each must have had in the end, in order
}

var sagaCases = []sagaCase{
	{name: "committed", actions: "book pay mail", stopped: "committed", ends: "committed", hotel: "book", provider: "pay mail"},
	{name: "aborted", actions: "book pay decline mail", stopped: "aborted", ends: "aborted", hotel: "book cancel", provider: "pay refund"},

	{name: "first action not delivered", actions: "book pay mail", stopAt: "book/do", fault: requestLost, stopped: "preparing", ends: "committed", hotel: "book", provider: "pay mail"},
	{name: "booked without a response", actions: "book pay mail", stopAt: "book/do", fault: responseLost, stopped: "preparing", ends: "committed", hotel: "book", provider: "pay mail"},
	{name: "paid without a response", actions: "book pay mail", stopAt: "pay/do", fault: responseLost, stopped: "preparing", ends: "committed", hotel: "book", provider: "pay mail"},
	{name: "refusal still to come", actions: "book pay decline mail", stopAt: "decline/do", fault: requestLost, stopped: "preparing", ends: "aborted", hotel: "book cancel", provider: "pay refund"},
	// The hotel is vacant afterwards, so only its stored refusal can abort this one.
	{name: "refused without a response", actions: "pay suite mail", stopAt: "suite/do", fault: responseLost, stopped: "preparing", ends: "aborted", provider: "pay refund"},
	{name: "interactive", client: "interactive", actions: "book-now mail", stopped: "active", ends: "committed", hotel: "book", provider: "mail"},

	{name: "undo not delivered", actions: "book pay decline", stopAt: "pay/undo", fault: requestLost, stopped: "aborting", ends: "aborted", hotel: "book cancel", provider: "pay refund"},
	{name: "undone without a response", actions: "book pay decline", stopAt: "book/undo", fault: responseLost, stopped: "aborting", ends: "aborted", hotel: "book cancel", provider: "pay refund"},
	{name: "rolled back while paying", actions: "book pay mail", stopAt: "pay/do", fault: responseLost, rollback: true, stopped: "aborting", ends: "aborted", hotel: "book cancel", provider: "pay refund"},
	{name: "tombstone", actions: "book pay mail", stopAt: "book/do", fault: requestLost, rollback: true, stopped: "aborted", ends: "aborted"},

	{name: "check will say yes", client: "marked", actions: "mail", stopAt: "marked/do", fault: requestLost, stopped: "active", ends: "committed", provider: "mail"},
	{name: "check said no without a response", client: "unmarked", actions: "mail", stopAt: "marked/do", fault: responseLost, stopped: "active", ends: "aborted"},

	{name: "message sent without a response", actions: "book mail", stopAt: "mail/do", fault: responseLost, stopped: "committed", ends: "committed", hotel: "book", provider: "mail"},
	{name: "failing message and its successor", actions: "fax mail-after-fax", stopAt: "fax/do", fault: unavailable, stopped: "committed", ends: "committed", provider: "fax mail"},
	{name: "delayed message", actions: "reminder", stopped: "committed", ends: "committed", provider: "reminder"},
	{name: "message delayed for a month", actions: "mail survey", stopped: "committed", ends: "committed", provider: "mail"},
}

const reminderDelay = 3 * time.Second

// sagaOperations lack their payload, which is the transaction's id.
var sagaOperations = map[string]string{
	"book":           `"service":"hotel","action":"book"`,
	"book-now":       `"service":"hotel","action":"book","when":"now"`,
	"suite":          `"service":"hotel","action":"suite"`,
	"pay":            `"service":"provider","action":"pay"`,
	"decline":        `"service":"provider","action":"decline"`,
	"mail":           `"service":"provider","action":"mail"`,
	"mail-after-fax": `"service":"provider","action":"mail","after":["fax"]`,
	"fax":            `"service":"fax","action":"fax","name":"fax"`, // its own service: its failures must not slow the others down
	"reminder":       `"service":"provider","action":"reminder","delay":"` + reminderDelay.String() + `"`,
	"survey":         `"service":"provider","action":"survey","delay":"720h"`,
}

// openSaga is one run of a case.
type openSaga struct {
	*sagaCase
	id      string
	began   time.Time
	resumed chan struct{} // closed when its calls pass again

	// Guarded by sagaBed.mu.
	reached bool              // the call stopAt has come
	keys    map[string]string // the idempotency key of each call to the provider
	effects []string          // at the provider
}

// sagaBed is the services of the cases: testdata/hotel, and a provider without the SDK. All calls
// pass through one server, which injects the faults.
type sagaBed struct {
	t        *testing.T
	dir      string
	front    *httptest.Server
	hotel    *child
	hotelURL string

	mu    sync.Mutex
	sagas map[string]*openSaga
}

func newSagaBed(t *testing.T) *sagaBed {
	t.Helper()
	b := &sagaBed{t: t, dir: t.TempDir(), sagas: map[string]*openSaga{}}
	address := porttest.Address(t)
	b.hotelURL = "http://" + address
	b.hotel = &child{log: filepath.Join(b.dir, "hotel.log"), args: []string{filepath.Join(b.dir, "hotel.db"), address, ""}}
	b.front = httptest.NewServer(http.HandlerFunc(b.serve))
	t.Cleanup(func() {
		b.front.CloseClientConnections()
		b.front.Close()
		b.hotel.kill()
	})
	return b
}

// runHotel replaces the hotel's process; rooms is "full" or "vacant".
func (b *sagaBed) runHotel(ctx context.Context, binary, rooms string) {
	b.t.Helper()
	b.hotel.kill()
	b.hotel.args[2] = rooms
	b.hotel.start(b.t, binary)
	testkit.EventuallyContext(ctx, b.t, func() error {
		_, _, err := testkit.Request{URL: b.hotelURL + "/registration"}.Do(ctx)
		return err
	})
}

func (b *sagaBed) register(ctx context.Context, coordinator string) {
	b.t.Helper()
	var hotel participant.Registration
	testkit.NoError(b.t, json.Unmarshal([]byte(must200(ctx, b.t, http.MethodGet, b.hotelURL+"/registration?base="+b.front.URL, "")), &hotel))
	at := func(call string) string { return b.front.URL + "/provider/" + call }
	for name, r := range map[string]participant.Registration{
		"hotel": hotel,
		"fax":   {Actions: map[string]participant.ActionEndpoints{"fax": {Do: at("fax/do")}}},
		"provider": {Actions: map[string]participant.ActionEndpoints{
			"pay":      {Do: at("pay/do"), Undo: at("pay/undo")},
			"decline":  {Do: at("decline/do"), Undo: at("decline/undo")},
			"mail":     {Do: at("mail/do")},
			"reminder": {Do: at("reminder/do")},
			"survey":   {Do: at("survey/do")},
		}},
	} {
		for action, endpoints := range r.Actions {
			endpoints.Timeout = "10m" // a hanging call must not start the service's backoff
			r.Actions[action] = endpoints
		}
		testkit.NoError(b.t, participant.Register(ctx, nil, coordinator, name, r))
	}
}

func (b *sagaBed) serve(w http.ResponseWriter, r *http.Request) {
	request, err := io.ReadAll(r.Body)
	if err != nil {
		return // the coordinator was killed
	}
	service, call, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	b.mu.Lock()
	s := b.sagas[r.Header.Get("Assent-Transaction")]
	b.mu.Unlock()
	if s == nil {
		b.t.Errorf("%s was called for the unknown transaction %q", r.URL.Path, r.Header.Get("Assent-Transaction"))
		return
	}
	var injected callFault
	select {
	case <-s.resumed:
	default:
		if call == s.stopAt {
			injected = s.fault
		}
	}
	status, response := http.StatusServiceUnavailable, ""
	if injected == 0 || injected == responseLost {
		if service == "provider" {
			status, response = b.provide(s, call, r.Header.Get("Idempotency-Key"), request)
		} else if status, response, err = (testkit.Request{
			Method: http.MethodPost, URL: b.hotelURL + r.URL.Path, Header: r.Header, Body: string(request),
		}).Do(r.Context()); err != nil {
			status = http.StatusBadGateway // the hotel is being replaced
		}
	}
	if injected != 0 && (injected != responseLost || status < http.StatusInternalServerError) {
		b.mu.Lock()
		s.reached = true
		b.mu.Unlock()
		if injected != unavailable {
			select {
			case <-s.resumed:
			case <-r.Context().Done():
			}
		}
		status, response = http.StatusServiceUnavailable, ""
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = io.WriteString(w, response) // the coordinator may be gone
}

// provide takes effect once for each idempotency key, so a key that changes between versions
// causes a duplicate.
func (b *sagaBed) provide(s *openSaga, call, key string, request []byte) (status int, response string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	effect, want := strings.TrimSuffix(call, "/do"), fmt.Sprintf("%q", s.id)
	switch call {
	case "decline/do":
		return http.StatusUnprocessableEntity, `{"refused":true}`
	case "pay/undo":
		effect, want = "refund", fmt.Sprintf(`{"payload":%q,"result":%q}`, s.id, s.keys["pay/do"])
	case "reminder/do":
		// The margin allows for the difference between log time and this clock.
		if after := time.Since(s.began); after < reminderDelay-time.Second {
			b.t.Errorf("%s: sent after %s, want a delay of %s", s.name, after, reminderDelay)
		}
	}
	if string(bytes.TrimSpace(request)) != want {
		b.t.Errorf("%s: %s got %s, want %s", s.name, call, request, want)
	}
	if s.keys[call] != key {
		s.keys[call], s.effects = key, append(s.effects, effect)
	}
	return http.StatusOK, fmt.Sprintf("%q", key)
}

// post retries an idempotent request through elections until it succeeds.
func (b *sagaBed) post(ctx context.Context, url, content string) {
	b.t.Helper()
	if status, response := definiteResponse(ctx, b.t, http.MethodPost, url, content); status != http.StatusOK {
		b.t.Fatalf("POST %s %s: status %d, %s", url, content, status, response)
	}
}

// definiteResponse retries a request while it fails because of an election.
func definiteResponse(ctx context.Context, t *testing.T, method, url, content string) (status int, response string) {
	t.Helper()
	testkit.EventuallyContext(ctx, t, func() error {
		status, response = testkit.Send(ctx, t, method, url, content)
		if status >= http.StatusInternalServerError && !strings.Contains(response, "UPGRADE_PENDING") {
			return fmt.Errorf("%s %s %s: status %d, %s", method, url, content, status, response)
		}
		return nil
	})
	return status, response
}

// stage runs every case on every shard up to the point at which it is stopped.
func (b *sagaBed) stage(ctx context.Context, coordinator string, shards int) (list []*openSaga) {
	b.t.Helper()
	for i := range sagaCases {
		for shard := range shards {
			id := assent.NewID()
			s := &openSaga{
				sagaCase: new(sagaCases[i]), id: fmt.Sprintf("%s%03x%s", id[:15], shard, id[18:]), // these digits select the shard
				began: time.Now(), resumed: make(chan struct{}), keys: map[string]string{},
			}
			b.mu.Lock()
			b.sagas[s.id] = s
			b.mu.Unlock()
			b.begin(ctx, coordinator, s)
			list = append(list, s)
		}
	}
	for _, s := range list {
		testkit.EventuallyContext(ctx, b.t, func() error {
			b.mu.Lock()
			defer b.mu.Unlock()
			if s.stopAt != "" && !s.reached {
				return fmt.Errorf("%s: %s is not called", s.name, s.stopAt)
			}
			return nil
		})
		if s.rollback {
			b.post(ctx, coordinator+"/v1/transactions/"+s.id+"/rollback", `{}`)
		}
	}
	for _, s := range list {
		b.awaitSaga(ctx, coordinator, s, "be "+s.stopped, func(v *sagaView) bool { return v.State == s.stopped })
	}
	return list
}

func (b *sagaBed) begin(ctx context.Context, coordinator string, s *openSaga) {
	b.t.Helper()
	var list []string
	for action := range strings.FieldsSeq(s.actions) {
		list = append(list, fmt.Sprintf(`{%s,"payload":%q}`, sagaOperations[action], s.id))
	}
	operations, url := `"operations":[`+strings.Join(list, ",")+`]`, coordinator+"/v1/transactions"
	if s.client == "" {
		b.post(ctx, url, fmt.Sprintf(`{"id":%q,"timeout":"1h","wait":"none",%s}`, s.id, operations))
		return
	}
	options := `"idle_timeout":"10m"`
	if s.client != "interactive" {
		options = `"idle_timeout":"500ms","check":{"service":"hotel","action":"marked","payload":null}`
	}
	b.post(ctx, url+":begin", fmt.Sprintf(`{"id":%q,"timeout":"1h",%s}`, s.id, options))
	b.post(ctx, url+"/"+s.id+"/operations", `{"step":1,`+operations+`}`)
	if s.client == "marked" {
		b.post(ctx, b.hotelURL+"/mark/"+s.id, "")
	}
}

// sagaView is what these tests read of a transaction.
type sagaView struct {
	State            string
	EndedAt          string `json:"ended_at"`
	Hazard, Restored bool
	Branches         []struct{ Action, When, State string }
}

// messages returns the actions that follow the commit and are not done.
func (v *sagaView) messages() (actions []string) {
	for _, b := range v.Branches {
		if b.When == "after_commit" && b.State != "done" {
			actions = append(actions, b.Action)
		}
	}
	return actions
}

func (b *sagaBed) awaitSaga(ctx context.Context, coordinator string, s *openSaga, goal string, reached func(*sagaView) bool) (v *sagaView) {
	b.t.Helper()
	testkit.EventuallyContext(ctx, b.t, func() error {
		status, response := testkit.Send(ctx, b.t, http.MethodGet, coordinator+"/v1/transactions/"+s.id, "")
		v = &sagaView{}
		if status != http.StatusOK || json.Unmarshal([]byte(response), v) != nil || !reached(v) {
			return fmt.Errorf("%s: the transaction should %s: status %d, %s", s.name, goal, status, response)
		}
		return nil
	})
	return v
}

// finish lets the sagas continue, and checks that each ends as it must, with every effect exactly
// once. With restored, the coordinator was restored from a backup that was taken while they were stopped.
func (b *sagaBed) finish(ctx context.Context, coordinator string, list []*openSaga, restored bool) {
	b.t.Helper()
	for _, s := range list {
		close(s.resumed)
	}
	for _, s := range list {
		url := coordinator + "/v1/transactions/" + s.id
		if s.client == "interactive" {
			b.post(ctx, url+"/commit", `{}`)
		}
		// The old cluster may have decided these differently after the backup.
		inDoubt, state := restored && (s.stopped == "preparing" || s.stopped == "active"), s.ends
		if inDoubt && s.client == "interactive" { // the backup may lack some of its steps
			s.ends, s.hotel, s.provider = "aborted", "book cancel", ""
		}
		if inDoubt && s.ends == "aborted" {
			state = "aborting" // until it is resolved
		}
		v := b.awaitSaga(ctx, coordinator, s, "end as "+state, func(v *sagaView) bool { return v.State == state && v.EndedAt != "" })
		if v.Restored != inDoubt || v.Hazard != inDoubt {
			b.t.Errorf("%s: restored=%v and hazard=%v, want both %v", s.name, v.Restored, v.Hazard, inDoubt)
		}
		if v.Hazard {
			if effects := b.providerEffects(s); strings.Contains(effects, "mail") && s.client != "marked" {
				b.t.Errorf("%s: the provider has seen %q before the hazard is resolved", s.name, effects)
			}
			resolution := `{"note":"checked"}`
			if s.ends == "committed" {
				resolution = `{"note":"checked","after_commit":"run"}`
			}
			b.post(ctx, url+"/resolve", resolution)
		}
	}
	for _, s := range list {
		if s.ends == "committed" {
			var left []string
			if strings.Contains(s.actions, "survey") {
				left = []string{"survey"}
			}
			b.awaitSaga(ctx, coordinator, s, fmt.Sprintf("have the messages %q left", left), func(v *sagaView) bool { return slices.Equal(v.messages(), left) })
		}
	}
	b.audit(ctx, list)
}

func (b *sagaBed) providerEffects(s *openSaga) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(s.effects, " ")
}

// audit compares the effects of finished sagas with what their cases require.
func (b *sagaBed) audit(ctx context.Context, list []*openSaga) {
	b.t.Helper()
	hotel := map[string][]string{}
	for _, row := range bookRows(ctx, b.t, "file:"+b.hotel.args[0]+"?_pragma=busy_timeout(30000)", "SELECT trip || ' ' || what FROM effect ORDER BY rowid") {
		id, what, _ := strings.Cut(row, " ")
		hotel[id] = append(hotel[id], what)
	}
	for _, s := range list {
		if got := strings.Join(hotel[s.id], " "); got != s.hotel {
			b.t.Errorf("%s: the hotel has done %q, want %q", s.name, got, s.hotel)
		}
		if got := b.providerEffects(s); got != s.provider {
			b.t.Errorf("%s: the provider has done %q, want %q", s.name, got, s.provider)
		}
	}
}
