//go:build deep

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/node/driver"
	"github.com/assent-tx/assent/internal/test/support/grpctest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
)

// TestGRPCSagaCost logs a node's CPU time for a saga of two actions, over HTTP and over gRPC. Both protocols carry the
// same payloads and results, and every saga must commit.
func TestGRPCSagaCost(t *testing.T) {
	const clients, sagasEach, rounds = 64, 64, 5
	binary := must(t, released)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	node := serve(ctx, t, binary, filepath.Join(t.TempDir(), "data"))
	for _, service := range []string{"-a", "-b"} {
		l := porttest.Listen(t)
		grpctest.Serve(t, l, func(context.Context, string, string) (string, error) { return grpctest.Paid, nil })
		must200(ctx, t, http.MethodPut, node.URL+"/v1/services/grpc"+service, grpcRegistration(l.Addr().String()))
		web := porttest.NewServer(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, grpctest.Paid) }))
		defer web.Close()
		must200(ctx, t, http.MethodPut, node.URL+"/v1/services/http"+service, fmt.Sprintf(`{"actions":{"charge":{"do":%q,"undo":%[1]q}}}`, web.URL))
	}
	cpuSeconds := func() (seconds float64) {
		_, rest, _ := strings.Cut(must200(ctx, t, http.MethodGet, node.URL+"/metrics", ""), "\nprocess_cpu_seconds_total ")
		if _, err := fmt.Sscan(rest, &seconds); err != nil {
			t.Fatal(err)
		}
		return seconds
	}
	submitter := newCaller([]string{node.URL}, time.Minute)
	defer submitter.client.CloseIdleConnections()
	payload := map[string]any{"order_id": "order-4711", "cents": 1999, "card": "tok_visa", "items": []string{"lamp", "bulb"}}
	msPerSaga := func(protocol string) float64 {
		saga := []assent.Operation{{Service: protocol + "-a", Action: "charge", Payload: payload}, {Service: protocol + "-b", Action: "charge", Payload: payload}}
		before := cpuSeconds()
		var all sync.WaitGroup
		for range clients {
			all.Go(func() {
				for range sagasEach {
					if o, err := submitter.submit(ctx, new(0), driver.NewID().String(), saga, time.Minute); err != nil || o.Abort != nil {
						t.Errorf("%+v, %v", o, err)
						return
					}
				}
			})
		}
		all.Wait()
		return 1000 * (cpuSeconds() - before) / (clients * sagasEach)
	}
	var overHTTP, overGRPC []float64
	for range 1 + rounds { // the first round warms up
		overHTTP = append(overHTTP, msPerSaga("http"))
		overGRPC = append(overGRPC, msPerSaga("grpc"))
	}
	median := func(ms []float64) float64 { return slices.Sorted(slices.Values(ms[1:]))[rounds/2] }
	t.Logf("HTTP %.2f ms %.2f; gRPC %.2f ms %.2f; ratio %.2f", median(overHTTP), overHTTP[1:], median(overGRPC), overGRPC[1:], median(overGRPC)/median(overHTTP))
}
