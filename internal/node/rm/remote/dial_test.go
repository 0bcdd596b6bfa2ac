package remote

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
)

// If the first name server is down, a lookup takes longer than one attempt. It continues in
// the background, and the retry uses its result.
func TestSlowLookupOutlivesAttempt(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"vote":"yes"}`) })
	answer, asked := make(chan struct{}), make(chan string, 1)
	cl := newClient(t, Config{Lookup: func(ctx context.Context, host string) ([]string, error) {
		asked <- host
		select {
		case <-answer:
			return []string{"127.0.0.1"}, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}})
	url := strings.Replace(s.URL, "127.0.0.1", "shop.example", 1)
	c := call(rm.Prepare)
	to := at(url)
	to.PrepareTimeout = 50 * time.Millisecond
	if r := ask(t, cl, c, to); r.Kind != rm.Indefinite || !r.Undelivered || !strings.Contains(r.Reason, "shop.example") {
		t.Errorf("without an address: %+v", r)
	}
	if host := receive(t, asked); host != "shop.example" {
		t.Errorf("looked up %q, want shop.example", host)
	}
	close(answer)
	if r := ask(t, cl, c, at(url)); r.Kind != rm.Yes {
		t.Errorf("with its address: %+v", r)
	}
}
