package assenttest_test

import (
	"context"
	"errors"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

func stayRegistered(ctx context.Context, p *participant.Participant, service, baseURL string) error {
	nodes, err := discovery.New(discovery.Config{}) // finds the coordinator as the client does
	if err != nil {
		return err
	}
	defer nodes.Close()
	return participant.KeepRegistered(ctx, nodes, service, p.Registration(baseURL), 0, nil) // default interval, no callback
}

func TestGuideExampleRegistersUntilItsContextEnds(t *testing.T) {
	source, sourceErr := os.ReadFile("instance_test.go")
	page, pageErr := os.ReadFile("../docs/guides/go-participant.md")
	_, shown, found := strings.Cut(string(page), "```go\nfunc stayRegistered")
	shown, _, _ = strings.Cut(shown, "```")
	if !found || !strings.Contains(string(source), shown) {
		t.Errorf("the guide does not show stayRegistered (read errors: %v)", errors.Join(sourceErr, pageErr))
	}

	p, _ := openStock(t)
	server := httptest.NewServer(p.Handler())
	t.Cleanup(server.Close)
	c := assenttest.Start(t)
	t.Setenv("ASSENT_ENDPOINTS", c.URL)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- stayRegistered(ctx, p, "stock", server.URL) }()
	for !strings.Contains(testkit.Get(t, c.URL+"/v1/services/stock"), server.URL) {
		select {
		case err := <-ended:
			t.Fatalf("it ended before it had registered: %v", err)
		case <-time.After(10 * time.Millisecond):
		}
	}
	if _, err := submit(t, c, 0, "book", "stock"); err != nil {
		t.Error(err)
	}
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
}
