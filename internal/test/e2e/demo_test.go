//go:build integration

package e2e

import (
	"context"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"
)

// TestDemoPassesItsAudit runs the README's `make demo`, a little smaller.
func TestDemoPassesItsAudit(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	out, err := exec.CommandContext(ctx, build(t), "demo", "--transfers", "800", "--kills", "2", "--every", "500ms").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "audit passed") || strings.Count(string(out), "KILLED") != 2 {
		t.Fatalf("%v\n%s", err, out)
	}
	if !regexp.MustCompile(`trips: [1-9]\d* paid, [1-9]\d* found the hotel full`).Match(out) {
		t.Errorf("want both paid and refused trips:\n%s", out)
	}
}

// The only transfer finishes long before the first kill, so the demo must fail as
// inconclusive.
//
//tiers:deep
func TestInconclusiveDemoFails(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), build(t), "demo", "--transfers", "1", "--kills", "1", "--every", "1m").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "was inconclusive") {
		t.Fatalf("%v\n%s", err, out)
	}
}
