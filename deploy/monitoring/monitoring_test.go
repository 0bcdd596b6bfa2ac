//go:build integration

// Package monitoring tests the files beside it. internal/test/e2e runs them against a real cluster.
package monitoring

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/node/findings"
)

func TestAlertRulesPassPromtoolTests(t *testing.T) {
	run(t, "promtool", "test", "rules", "alerts_test.yaml")
}

func TestSampleConfigsAreValid(t *testing.T) {
	run(t, "amtool", "check-config", "alertmanager.yml")

	dir := t.TempDir() // with the files that users add
	if err := os.CopyFS(dir, os.DirFS(".")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"ca.pem", "prometheus.token"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run(t, "promtool", "check", "config", "--lint-fatal", filepath.Join(dir, "prometheus.yml"))
}

// TestFindingsAlertsAndRunbookSectionsMatch: the kinds of findings, the alerts and the sections of the runbook are the same.
func TestFindingsAlertsAndRunbookSectionsMatch(t *testing.T) {
	var alerts, sections []string
	for _, r := range rules(t, read(t, "alerts.yaml")) {
		alerts = append(alerts, r.Alert)
		kind := findings.Kind(r.Labels["finding"])
		if kind.Alert() != r.Alert || kind.Runbook() != r.Annotations["runbook_url"] {
			t.Errorf("%s has the finding %q and the runbook %q", r.Alert, kind, r.Annotations["runbook_url"])
		}
	}
	for _, m := range regexp.MustCompile(`(?m)^### (Assent\w+)$`).FindAllSubmatch(read(t, "../../docs/reference/runbook.md"), -1) {
		sections = append(sections, string(m[1]))
	}
	var want []string
	for _, kind := range findings.Kinds() {
		want = append(want, kind.Alert())
	}
	slices.Sort(want)
	for file, got := range map[string][]string{"alerts.yaml": slices.Compact(slices.Sorted(slices.Values(alerts))), "runbook.md": sections} {
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("%s has\n%v\nthe findings are\n%v", file, got, want)
		}
	}
}

func TestEveryHandWrittenRuleFiresAndStaysQuiet(t *testing.T) {
	var file struct {
		Tests []struct {
			Cases []struct {
				Alertname string
				Alerts    []struct {
					Labels map[string]string `yaml:"exp_labels"`
				} `yaml:"exp_alerts"`
			} `yaml:"alert_rule_test"`
		}
	}
	decode(t, "alerts_test.yaml", &file)
	tested := map[string][]string{}
	for _, test := range file.Tests {
		for _, c := range test.Cases {
			if len(c.Alerts) == 0 {
				tested[c.Alertname] = append(tested[c.Alertname], "quiet")
			}
			for _, a := range c.Alerts {
				tested[c.Alertname] = append(tested[c.Alertname], a.Labels["severity"])
			}
		}
	}
	byHand, _, _ := bytes.Cut(read(t, "alerts.yaml"), []byte("# The rules below are generated"))
	for _, r := range rules(t, byHand) {
		for _, state := range []string{"quiet", r.Labels["severity"]} {
			if !slices.Contains(tested[r.Alert], state) {
				t.Errorf("alerts_test.yaml has no case in which %s is %s", r.Alert, state)
			}
		}
	}
}

type rule struct {
	Alert               string
	Labels, Annotations map[string]string
}

// rules returns the alerting rules in a text.
func rules(t *testing.T, text []byte) (all []rule) {
	t.Helper()
	var file struct{ Groups []struct{ Rules []rule } }
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	for _, g := range file.Groups {
		all = append(all, g.Rules...)
	}
	return slices.DeleteFunc(all, func(r rule) bool { return r.Alert == "" })
}

func decode(t *testing.T, file string, into any) {
	t.Helper()
	if err := yaml.Unmarshal(read(t, file), into); err != nil {
		t.Fatalf("%s: %v", file, err)
	}
}

func read(t *testing.T, file string) []byte {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func run(t *testing.T, tool string, args ...string) {
	t.Helper()
	if _, err := exec.LookPath(tool); err != nil {
		t.Fatalf("%v: 'make deps' installs it", err)
	}
	if out, err := exec.CommandContext(t.Context(), tool, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %v: %v\n%s", tool, args, err, out)
	}
}
