package findings

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the generated rules in alerts.yaml, and the entries in runbook.md")

const (
	rewriteCommand = "scripts/go.sh test ./internal/node/findings -run Generated -rewrite"

	rulesFile = "../../../deploy/monitoring/alerts.yaml"
	marker    = "      # The rules below are generated from internal/node/findings/kinds.go. Do not edit them in the repository.\n"

	// keepFiring bridges the time in which a new leader or a restarted node has not seen a problem yet. For a service
	// that hangs, that is a call's timeout, the time until the finding is critical, and the age of a diagnosis.
	keepFiring = 2 * time.Minute
)

var bySeverity = []Severity{Critical, Warning, Notice}

// alertSeverity maps a finding's severity to the label of its alert.
var alertSeverity = map[Severity]string{Critical: "critical", Warning: "warning", Notice: "info"}

func TestAlertRulesAreGenerated(t *testing.T) {
	shipped := string(testkit.Value(os.ReadFile(rulesFile))(t))
	byHand, _, _ := strings.Cut(shipped, marker)
	want := byHand + marker
	for _, kind := range Kinds() {
		want += generatedRules(kind)
		for severity, delay := range kinds[kind].delays {
			labels := fmt.Sprintf("labels: {severity: %s, finding: %s", alertSeverity[severity], kind)
			if delay == measured && !strings.Contains(byHand, labels) {
				t.Errorf("alerts.yaml has no hand-written rule with the %s}", labels)
			}
		}
	}
	if *rewrite {
		testkit.NoError(t, os.WriteFile(rulesFile, []byte(want), 0o644))
	} else if shipped != want {
		t.Error("alerts.yaml is out of date: run " + rewriteCommand)
	}
}

// generatedRules returns one rule for each severity of a kind that is not measured, the highest first.
//
// A rule also matches the higher severities, unless their alert fires. So a finding that alternates between two
// severities still reaches the lower one's delay, and a warning is not resolved until its critical alert has begun.
// The lowest rule even matches a severity that the table has forgotten.
func generatedRules(kind Kind) (text string) {
	row := kinds[kind]
	var generated, byHand []string
	for _, severity := range bySeverity {
		switch delay, listed := row.delays[severity]; {
		case delay == measured:
			byHand = append(byHand, string(severity))
		case listed:
			generated = append(generated, string(severity))
		}
	}
	subject := map[scope]string{aService: "service", aNode: "node", ownNode: "instance"}[row.scope]
	labels := "job, cluster"
	if subject != "" && !row.merged {
		labels += ", " + subject
	}
	var higher []string
	for i, name := range generated {
		severity, selector := Severity(name), fmt.Sprintf("kind=%q", kind)
		if i < len(generated)-1 {
			selector += matcher("severity", "=", generated[:i+1])
		} else {
			selector += matcher("severity", "!=", byHand)
		}
		expr := fmt.Sprintf("max by (%s) (assent:finding{%s})", labels, selector)
		if row.scope == ownNode {
			expr = fmt.Sprintf("max without (kind, severity) (assent_finding{%s})", selector)
		}
		if len(higher) > 0 {
			expr = fmt.Sprintf("|\n          %s\n          unless on (%s) ALERTS{alertname=%q, alertstate=\"firing\"%s}",
				expr, labels, row.alert, matcher("severity", "=", higher))
		}
		text += fmt.Sprintf("\n      - alert: %s\n        expr: %s\n", row.alert, expr)
		if delay := row.delays[severity]; delay > 0 {
			text += "        for: " + promDuration(delay) + "\n"
		}
		text += "        keep_firing_for: " + promDuration(keepFiring+row.relearn) + "\n"
		text += fmt.Sprintf("        labels: {severity: %s, finding: %s}\n        annotations:\n          summary: %q\n          runbook_url: %s\n",
			alertSeverity[severity], kind, strings.ReplaceAll(row.summary, "%s", "{{ $labels."+subject+" }}"), kind.Runbook())
		higher = append(higher, alertSeverity[severity])
	}
	return text
}

// matcher returns a label matcher, with its leading comma, that compares the label with any of the values.
func matcher(label, operator string, values []string) string {
	switch len(values) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf(", %s%s%q", label, operator, values[0])
	}
	return fmt.Sprintf(", %s%s~%q", label, operator[:1], strings.Join(values, "|"))
}

func promDuration(d time.Duration) string {
	if d%time.Minute == 0 {
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%ds", d/time.Second)
}

func TestTableOfKindsIsComplete(t *testing.T) {
	for kind, row := range kinds {
		if (row.scope == aService) != (row.badge != "") {
			t.Errorf("%s has the scope %d and the badge %q", kind, row.scope, row.badge)
		}
		generated := slices.ContainsFunc(bySeverity, func(s Severity) bool { delay, listed := row.delays[s]; return listed && delay != measured })
		if row.alert == "" || len(row.delays) == 0 || generated != (row.summary != "") {
			t.Errorf("%s needs an alert, its delays, and a summary for the generated rules: %+v", kind, row)
		}
		if row.summary == "" && row.symptom == "" {
			t.Errorf("%s needs a symptom for the runbook, because it has no summary", kind)
		}
		if named := row.scope != theCluster && !row.merged; generated && named != strings.Contains(row.summary, "%s") {
			t.Errorf("the summary of %s must name the subject if and only if the alert has its label", kind)
		}
	}
}
