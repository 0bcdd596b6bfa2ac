//go:build integration

package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const sagaGuide = "docs/guides/sagas.md"

// TestSagaGuideCallsAProvider runs the guide's external action. The provider's first response for each key is lost, so every
// outcome depends on the key that the example passes on.
func TestSagaGuideCallsAProvider(t *testing.T) {
	t.Parallel()
	provider := &lossyProvider{seen: map[string]bool{}}
	server := httptest.NewServer(provider)
	t.Cleanup(server.Close)
	coordinator := assenttest.Start(t)
	coordinator.Service("warehouse").Answer(assenttest.No("sold out"))
	startGuidePayments(t, coordinator.URL, server.URL)

	var shown struct{ Operations [2]assent.Operation }
	testkit.NoError(t, json.Unmarshal([]byte(blocks(t, sagaGuide, "json", `"action":"charge"`)[0]), &shown))
	charge := shown.Operations[1]
	charge.Name = "paid"
	with := func(payload string) assent.Operation {
		changed := charge
		changed.Payload = json.RawMessage(payload)
		return changed
	}
	ship := assent.Operation{Service: "warehouse", Payload: 1, After: []string{"paid"}}

	for _, c := range []struct {
		name       string
		operations []assent.Operation
		outcome    string
		effects    []string
	}{
		{"charged once", []assent.Operation{charge}, "committed", []string{"/charge/tok_1/3000"}},
		{"refunded once", []assent.Operation{charge, ship}, "aborted", []string{"/charge/tok_1/3000", "/refund/ch_1/3000"}},
		// With a plain refusal, this transaction would stay open for a minute, and then become a hazard.
		{"declined", []assent.Operation{with(`{"card":"empty","cents":3000}`)}, "aborted card_declined", nil},
		{"unknown field", []assent.Operation{with(`{"card":"tok_1","cents":3000,"discount":500}`)}, "aborted UNKNOWN_FIELD", nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			tx, err := coordinator.Client.Submit(ctx, assent.Submission{Operations: c.operations, Completed: true})
			if tx == nil {
				t.Fatal(err)
			}
			outcome := tx.State
			if tx.Abort != nil {
				outcome = strings.TrimSpace(outcome + " " + tx.Abort.Code)
			}
			if outcome != c.outcome || tx.Hazard {
				t.Errorf("got %q, want %q without a hazard: %+v", outcome, c.outcome, *tx)
			}
			if effects := provider.takeEffects(); !slices.Equal(effects, c.effects) {
				t.Errorf("the provider did %q, want %q", effects, c.effects)
			}
		})
	}
}

// startGuidePayments builds the guide's code into the service "pay", and runs it until the test ends.
func startGuidePayments(t *testing.T, coordinatorURL, providerURL string) {
	t.Helper()
	const imports = `package main; import ("context"; "errors"; "github.com/assent-tx/assent/participant")` + "\n"
	dir := t.TempDir()
	program, guide, rest := filepath.Join(dir, "payments"), filepath.Join(dir, "guide.go"), filepath.Join(dir, "main.go")
	testkit.NoError(t, os.WriteFile(guide, []byte(imports+blocks(t, sagaGuide, "go", "func charge")[0]), 0o600))
	testkit.NoError(t, os.WriteFile(rest, testkit.Value(os.ReadFile("testdata/payments/main.go"))(t), 0o600))
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, guide, rest).CombinedOutput(); err != nil {
		t.Fatalf("build the guide's code: %v\n%s", err, out)
	}

	cmd := exec.CommandContext(t.Context(), program, providerURL, dir)
	cmd.Env, cmd.Stderr = []string{discovery.EnvEndpoints + "=" + coordinatorURL}, t.Output()
	stdout := testkit.Value(cmd.StdoutPipe())(t)
	testkit.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it
	if _, err := bufio.NewReader(stdout).ReadString('\n'); err != nil {
		t.Fatalf("the service has not registered: %v", err)
	}
}

// lossyProvider applies the first request for each idempotency key, but responds to it with 503. It declines the card "empty".
type lossyProvider struct {
	mu      sync.Mutex
	seen    map[string]bool
	effects []string
}

func (p *lossyProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key, declined := r.Header.Get("Idempotency-Key"), strings.HasPrefix(r.URL.Path, "/charge/empty/")
	switch {
	case !p.seen[key]:
		p.seen[key] = true
		if !declined {
			p.effects = append(p.effects, r.URL.Path)
		}
		w.WriteHeader(http.StatusServiceUnavailable)
	case declined:
		w.WriteHeader(http.StatusPaymentRequired)
	default:
		fmt.Fprint(w, "ch_1")
	}
}

// takeEffects returns the requests that have taken effect since its last call.
func (p *lossyProvider) takeEffects() (effects []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	effects, p.effects = p.effects, nil
	return effects
}
