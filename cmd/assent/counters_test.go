package main

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// Every counter in the manual and the alert rules is exported at startup. Otherwise an alert
// on its increase would miss the first event.
func TestCountersAreExportedAtStartup(t *testing.T) {
	manual, err := os.ReadFile(filepath.Join("..", "..", "docs", "guides", "monitoring.md"))
	if err != nil {
		t.Fatal(err)
	}
	reference, err := os.ReadFile(filepath.Join("..", "..", "docs", "reference", "metrics.md"))
	if err != nil {
		t.Fatal(err)
	}
	rules, err := os.ReadFile(filepath.Join("..", "..", "deploy", "monitoring", "alerts.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile(`assent_[a-z_]+_total`).FindAllString(string(manual)+string(reference)+string(rules), -1)
	// A node exports the agents' metrics only if it runs agents.
	named = slices.DeleteFunc(named, func(name string) bool { return strings.HasPrefix(name, "assent_agent_") })
	if len(named) < 15 {
		t.Fatalf("too few counters found in the manual: %q", named)
	}
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("ASSENT_URL", "http://"+address)
	ctx, cancel := context.WithCancel(t.Context())
	done, logged := make(chan int, 1), &testkit.LogBuffer{}
	go func() {
		done <- run(ctx, []string{"serve", "--data", t.TempDir(), "--shards", "2", "--http", address, "--grpc", ""}, &streams{strings.NewReader(""), io.Discard, logged})
	}()
	defer func() { cancel(); <-done }()
	if code, out, errText := assent(t, "", "service", "put", "a", "--base", "http://127.0.0.1:1", "--retry-for", "30s"); code != 0 {
		t.Fatalf("put: %d\n%s%s\n%s", code, out, errText, logged)
	}
	shown := testkit.Get(t, "http://"+address+"/metrics")
	for _, name := range named {
		if !regexp.MustCompile(`(?m)^` + name + `[{ ]`).MatchString(shown) {
			t.Errorf("%s is not exported", name)
		}
	}
}
