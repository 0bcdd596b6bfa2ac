//go:build integration

package participantsuite

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/test/support/grpctest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
)

// cashier is a payment service with at most one mistake. It keeps each order's balance in a file.
type cashier struct {
	dir, mistake string

	mu            sync.Mutex
	balances      map[string]int
	running, done map[string]bool // by idempotency key
}

func (c *cashier) handle(ctx context.Context, method, request string) (string, error) {
	var fields map[string]string
	if err := json.Unmarshal([]byte(request), &fields); err != nil {
		return "", err
	}
	key, order := metadata.ValueFromIncomingContext(ctx, "idempotency-key")[0], fields["order_id"]+fields["charge_id"]
	response := fmt.Sprintf(`{"success":true,"charge_id":%q}`, order)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case fields["card"] == "expired", c.done["refused "+key]:
		c.done["refused "+key] = c.mistake != "Charge forgets a refusal"
		_ = grpc.SetTrailer(ctx, metadata.Pairs("assent-refused", "True"))
		return "", status.Error(codes.FailedPrecondition, "declined")
	case c.done[key] && c.mistake == method+" refuses a repeat":
		return "", status.Error(codes.FailedPrecondition, "declined")
	case c.mistake == method+" ignores the key":
	case c.done[key], c.mistake == method+" does nothing":
		return response, nil
	case c.running[key] && c.mistake != method+" stores the key last":
		return "", status.Error(codes.Aborted, "a copy is running")
	}
	c.running[key] = true
	c.mu.Unlock()
	time.Sleep(20 * time.Millisecond) // the time that a provider takes
	c.mu.Lock()
	c.done[key] = true
	c.balances[order] += map[string]int{"Charge": 1, "Refund": -1}[method]
	return response, os.WriteFile(filepath.Join(c.dir, order), fmt.Append(nil, c.balances[order]), 0o600)
}

// runCashier runs the suite, after the given replacements in its cases file.
func runCashier(t *testing.T, mistake string, oldNew ...string) (*conformance.Report, error) {
	c := &cashier{dir: t.TempDir(), mistake: mistake, balances: map[string]int{}, running: map[string]bool{}, done: map[string]bool{}}
	l := porttest.Listen(t)
	grpctest.Serve(t, l, c.handle)
	file := writeCases(t, strings.NewReplacer(oldNew...).Replace(fmt.Sprintf(`
service: payment
action:
  name: charge
  grpc:
    descriptors: %q
    do: shop.v1.PaymentService/Charge
    undo: shop.v1.PaymentService/Refund
    undo_request: '%s'
    refused: [FailedPrecondition]
  payloads:
    add: '{"order_id":"${marker}","cents":1}'
    refuse: '{"order_id":"${marker}","card":"expired"}'
effects: cat '%s/${marker}' || echo 0
`, writeCases(t, string(grpctest.Descriptors())), grpctest.UndoRequest, c.dir)))
	return RunService(t.Context(), "grpc://"+l.Addr().String(), file, conformance.Options{Parallel: 4, Timeout: time.Minute, Match: regexp.MustCompile("")})
}

func TestSuiteFindsTheMistakesOfGRPCMethods(t *testing.T) {
	const repeated, concurrent, undo = "a repeated do keeps the promise;", "concurrent dos keep the promise;", "undo compensates once;"
	for mistake, want := range map[string]string{
		"none":                       "",
		"Charge ignores the key":     repeated + concurrent + undo,
		"Charge stores the key last": concurrent,
		"Charge refuses a repeat":    repeated + concurrent,
		"Charge forgets a refusal":   "a refused do has no effect;",
		"a message stores a refusal": "a refusal after the commit is not stored;",
		"Refund ignores the key":     undo,
		"Refund stores the key last": undo,
		"Refund does nothing":        undo,
	} {
		t.Run(mistake, func(t *testing.T) {
			t.Parallel()
			var oldNew []string
			if strings.HasPrefix(mistake, "a message") {
				oldNew = []string{" undo", " # undo"}
			}
			report, err := runCashier(t, mistake, oldNew...)
			if err != nil {
				t.Fatal(err)
			}
			got := ""
			for _, r := range report.Results {
				if r.Failure != "" {
					got += strings.TrimPrefix(r.Name, "action: ") + ";"
					t.Log(r.Failure)
				}
			}
			if got != want {
				t.Errorf("the failed cases are %q, want %q", got, want)
			}
		})
	}
}

func TestGRPCCasesFileIsCheckedLikeARegistration(t *testing.T) {
	for want, oldNew := range map[string][]string{
		`unknown field "crad"`: {`"card"`, `"crad"`},
		"the code 13":          {"FailedPrecondition", "13"},
		"Failed is not a gRPC": {"Precondition", ""},
		"no method":            {"/Charge", "/Pay"},
		"descriptors and do":   {" do: ", " # "},
	} {
		if _, err := runCashier(t, "none", oldNew...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
