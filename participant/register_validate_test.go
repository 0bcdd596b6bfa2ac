package participant_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/participant"
)

// upgradingRegistry rejects a field a number of times, and then accepts it.
type upgradingRegistry struct {
	field      string
	status     int
	reason     string
	onUpgraded func()

	mu         sync.Mutex
	rejections int
	accepted   [][]byte
}

func (u *upgradingRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	u.mu.Lock()
	defer u.mu.Unlock()
	reject := func(status int, reason string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"code":9,"message":"no","details":[{"@type":"type.googleapis.com/google.rpc.ErrorInfo","reason":%q,"domain":"assent"}]}`, reason)
	}
	body, _ := io.ReadAll(r.Body)
	hasField := bytes.Contains(body, []byte(`"`+u.field+`":`))
	switch {
	case r.Method == http.MethodGet && len(u.accepted) == 0:
		reject(http.StatusNotFound, discovery.ReasonNotFound)
	case r.Method == http.MethodGet:
		_, _ = w.Write(u.accepted[len(u.accepted)-1])
	case hasField && u.rejections > 0:
		u.rejections--
		reject(u.status, u.reason)
	default:
		if u.accepted = append(u.accepted, body); hasField {
			u.onUpgraded()
		}
	}
}

func TestValidationIsAddedAfterAnUpgrade(t *testing.T) {
	testAddedAfterAnUpgrade(t, "validate", "without validation", func(*participant.Registration) {})
}

func TestBrokerIsAddedAfterAnUpgrade(t *testing.T) {
	testAddedAfterAnUpgrade(t, "broker", "without its broker's id", func(r *participant.Registration) { r.Broker = "nats:1" })
}

func TestZoneIsAddedAfterAnUpgrade(t *testing.T) {
	t.Setenv("ASSENT_ZONE", "eu-1a")
	testAddedAfterAnUpgrade(t, "zone", "", func(*participant.Registration) {})
}

func TestOwnWatermarkIsAddedAfterAnUpgrade(t *testing.T) {
	testAddedAfterAnUpgrade(t, "own_watermark", "", func(r *participant.Registration) { r.OwnWatermark = true })
}

func TestListingOfAnActionServiceIsAddedAfterAnUpgrade(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	registry := &upgradingRegistry{
		field: "own_watermark", status: http.StatusBadRequest, reason: discovery.ReasonUnknownField, rejections: 3, onUpgraded: cancel,
	}
	server := httptest.NewServer(registry)
	defer server.Close()
	nodes, err := discovery.New(discovery.Config{Endpoints: []string{server.URL}, Static: true})
	if err != nil {
		t.Fatal(err)
	}
	defer nodes.Close()
	r := participant.RegistrationFor(participant.ActionsOnly(&publisher{}), "http://events")
	r.HTTP.InDoubt, r.OwnWatermark = "http://events/in-doubt", true
	if err := participant.KeepRegistered(ctx, nodes, "events", r, time.Millisecond, nil); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	registry.mu.Lock()
	defer registry.mu.Unlock()
	lists := func(body []byte) bool { return bytes.Contains(body, []byte("in_doubt")) }
	if got := registry.accepted; len(got) != 2 || lists(got[0]) || !lists(got[1]) {
		t.Errorf("registrations: %s; want one without the listing and one with it", got)
	}
}

// Most new fields are omitted for an older cluster. The rules for responses must never be omitted, because a failure
// would then count as a success.
func TestResponseRulesAreNeverOmittedForAnOlderCluster(t *testing.T) {
	code := func(n int) []map[string]any { return []map[string]any{{"code": n}} }
	r := participant.Registration{
		RequireOutcome: true, Zone: "a", Broker: "nats:1", Instance: "one", Identity: "data",
		Actions: map[string]participant.ActionEndpoints{"pay": {DoneBodies: code(0), RefusedBodies: code(51), UndoneBodies: code(0)}},
	}
	for _, field := range []string{"require_outcome", "done_bodies", "refused_bodies", "undone_bodies"} {
		server := httptest.NewServer(&upgradingRegistry{
			field: field, status: http.StatusBadRequest, reason: discovery.ReasonUnknownField, rejections: math.MaxInt,
		})
		err := participant.Register(t.Context(), nil, server.URL, "cards", r)
		server.Close()
		if err == nil || !strings.Contains(err.Error(), "400 Bad Request") {
			t.Errorf("%s: error = %v", field, err)
		}
	}
}

func TestInvalidZoneIsRejectedBeforeAnyRequest(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request was sent") }))
	defer server.Close()
	err := participant.Register(t.Context(), nil, server.URL, "events", participant.Registration{Zone: "a,b"})
	if err == nil || !strings.Contains(err.Error(), "zone") {
		t.Errorf("error = %v", err)
	}
}

func testAddedAfterAnUpgrade(t *testing.T, field, warning string, edit func(*participant.Registration)) {
	for reason, status := range map[string]int{discovery.ReasonUnknownField: http.StatusBadRequest, discovery.ReasonUpgradePending: http.StatusConflict} {
		t.Run(reason, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			registry := &upgradingRegistry{field: field, status: status, reason: reason, rejections: 3, onUpgraded: cancel}
			server := httptest.NewServer(registry)
			defer server.Close()
			var log bytes.Buffer
			nodes, err := discovery.New(discovery.Config{Endpoints: []string{server.URL}, Static: true, Logger: slog.New(slog.NewTextHandler(&log, nil))})
			if err != nil {
				t.Fatal(err)
			}
			defer nodes.Close()
			r := participant.RegistrationFor(participant.ActionsOnly(&publisher{}), "http://events")
			r.HTTP = participant.Endpoints{Prepare: "http://events/prepare", InDoubt: "http://events/in-doubt"}
			r.Capabilities = []string{"tombstone"}
			edit(&r)
			if err := participant.KeepRegistered(ctx, nodes, "events", r, time.Millisecond, nil); !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
			registry.mu.Lock()
			defer registry.mu.Unlock()
			if len(registry.accepted) != 2 {
				t.Fatalf("registrations: %s; want one without the field and one with it", registry.accepted)
			}
			if first := string(registry.accepted[0]); !strings.Contains(first, "in_doubt") || !strings.Contains(first, "broker-1") {
				t.Errorf("more than the field was omitted: %s", first)
			}
			if n := strings.Count(log.String(), warning); warning != "" && n != 1 {
				t.Errorf("%d warnings: %s", n, &log)
			}
		})
	}
}
