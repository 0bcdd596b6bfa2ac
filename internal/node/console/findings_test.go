//go:build integration

package console_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/console"
	"github.com/assent-tx/assent/internal/node/findings"
)

// diagnosed is a coordinator whose findings a test controls.
type diagnosed struct {
	scripted
	findings []findings.Finding
}

func (d *diagnosed) Snapshot(context.Context) (*findings.Snapshot, error) {
	return &findings.Snapshot{At: time.Now(), Findings: d.findings}, nil
}

func TestManyFindingsShareTheirAdviceAndKeepTheirButtons(t *testing.T) {
	t.Parallel()
	d := &diagnosed{}
	for _, severity := range []findings.Severity{findings.Critical, findings.Warning} {
		for i := range 4 {
			name := fmt.Sprintf("%s-%d", severity, i)
			d.findings = append(d.findings, findings.Finding{
				Kind: findings.ServiceSilent, Severity: severity, Subject: name, Cause: name + " has not responded", LastError: hostile,
				NotAffected: "Work without " + name + " completes.", Outlook: "Assent keeps retrying.", NextRetry: time.Now().Add(time.Hour),
				Remedies: []findings.Remedy{
					{Case: "It is down", Advice: "Start it. " + hostile, Command: "assent service wake " + name, Action: findings.Wake, Target: name},
					{Case: "An instance is gone", Advice: fmt.Sprintf("Remove pod-%d.", i)},
				},
			})
		}
	}
	d.findings = append(d.findings, findings.Finding{Kind: findings.NodeDown, Severity: findings.Warning, Subject: "n3", Cause: "Node n3 is down"})
	server := httptest.NewServer(console.New(d, d, slog.Default()))
	t.Cleanup(server.Close)

	b := newTab(t)
	b.open(server.URL + console.Path)
	b.see("4 findings need attention", "5 can wait", "Advice for the next 4 findings", "Work without SERVICE completes.")
	for _, text := range []string{"Start it. " + hostile, "assent service wake SERVICE", "Assent keeps retrying."} {
		if n := strings.Count(b.text("#urgent"), text); n != 1 {
			t.Errorf("the critical findings show %q %d times, want once", text, n)
		}
	}
	for i := range 4 {
		name := fmt.Sprint("critical-", i)
		card := "#service_silent-" + name
		if text := b.text(card); !strings.Contains(text, fmt.Sprintf("Remove pod-%d.", i)) || !strings.Contains(text, "Next retry") {
			t.Errorf("%s has lost its own advice: %s", name, text)
		}
		if to := eval[string](b, `document.querySelector(%q).getAttribute("action")`, card+" form"); !strings.HasSuffix(to, "service="+name) {
			t.Errorf("the button of %s posts to %s", name, to)
		}
		if !eval[bool](b, `!!document.querySelector("#urgent " + document.querySelector(%q).hash)`, card+" .shared-ways a") {
			t.Errorf("%s does not link to its advice", name)
		}
	}
	if first := b.text("#later .sheet > :first-child"); !strings.Contains(first, "Node n3 is down") {
		t.Errorf("the first warning is %q, want the node", first)
	}
	b.click("warning-2 has not responded")
	b.inspect("findings-shared")
}

func (*diagnosed) Role(string) string { return "register" }
