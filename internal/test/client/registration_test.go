package client

import (
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/participant"
)

// TestRegisteredAsAsked: whatever way a registration says its capabilities, or leaves them to
// the coordinator, it is known again once it is made, and so not made again for ever.
func TestRegisteredAsAsked(t *testing.T) {
	nodes, err := discovery.New(discovery.Config{Endpoints: []string{coordinator(t)}})
	if err != nil {
		t.Fatal(err)
	}
	defer nodes.Close()
	for name, capabilities := range map[string][]string{
		"absent": nil, "empty": {}, "named": {"tombstone"}, "twice": {"tombstone", "read_only", "tombstone"},
	} {
		r := participant.Registration{Capabilities: capabilities, HTTP: participant.Endpoints{
			Prepare: "http://127.0.0.1:9/p", Commit: "http://127.0.0.1:9/c", Rollback: "http://127.0.0.1:9/r",
		}}
		if participant.IsRegistered(t.Context(), nodes, name, r) {
			t.Errorf("%s: registered before it was", name)
		}
		if err := participant.RegisterAt(t.Context(), nodes, name, r); err != nil {
			t.Fatal(err)
		}
		if !participant.IsRegistered(t.Context(), nodes, name, r) {
			t.Errorf("%s: it is to be registered again", name)
		}
	}
}

// TestRegisterWhileItIsRemoved: who registers a service that somebody is removing hears that it is
// registered when it is, and not before.
func TestRegisterWhileItIsRemoved(t *testing.T) {
	url := coordinator(t)
	s := openShop(t, url)
	if err := client(t, url, nil).Run(t.Context(), order, assent.Decided()); err != nil {
		t.Fatal(err)
	}
	removal, err := http.NewRequestWithContext(t.Context(), http.MethodDelete, url+"/v1/services/shop", http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	// The removal cannot complete, so the response takes the whole timeout. A busy node may not begin it in that time.
	for timeout, status := 10*time.Millisecond, 0; status != http.StatusOK; timeout *= 2 {
		removal.Header.Set("Assent-Timeout", timeout.String())
		resp, err := http.DefaultClient.Do(removal)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if status = resp.StatusCode; status != http.StatusOK && status != http.StatusGatewayTimeout {
			t.Fatalf("removal: status %d", status)
		}
	}
	http.DefaultClient.CloseIdleConnections()
	// The shop opens when the registration says what it waits for.
	log := &untilSaid{words: "the service is being removed", then: func() { s.open.Store(true) }}
	nodes, err := discovery.New(discovery.Config{Endpoints: []string{url}, Logger: slog.New(slog.NewTextHandler(log, nil))})
	if err != nil {
		t.Fatal(err)
	}
	defer nodes.Close()
	r := participant.Registration{HTTP: participant.Endpoints{Prepare: s.url + "/prepare", Commit: s.url + "/commit", Rollback: s.url + "/rollback"}}
	if err := participant.RegisterAt(t.Context(), nodes, "shop", r); err != nil || s.done.Load() != 1 {
		t.Fatalf("%v; the shop has done %d", err, s.done.Load())
	}
	if err := client(t, url, nil).Run(t.Context(), order, assent.Completed()); err != nil {
		t.Errorf("it was told to be registered: %v", err)
	}
}
