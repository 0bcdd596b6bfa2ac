package findings

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const (
	runbookPage = "../../../docs/reference/runbook.md"

	// runbookStart precedes the generated part of the runbook. What comes before it is written manually.
	runbookStart = "<!-- The rest of this page is generated from internal/node/findings: " + rewriteCommand + " -->\n"

	// maxRemedies keeps an entry short. A finding shows only the remedies that apply, whereas an entry has those of all cases.
	maxRemedies = 4
)

func TestRunbookEntriesAreGenerated(t *testing.T) {
	shipped := string(testkit.Value(os.ReadFile(runbookPage))(t))
	byHand, _, found := strings.Cut(shipped, runbookStart)
	if !found {
		t.Fatalf("the runbook lacks the line %s", runbookStart)
	}
	want, remedies := byHand+runbookStart, remediesOfCases(t)
	for _, kind := range slices.SortedFunc(slices.Values(Kinds()), func(a, b Kind) int { return cmp.Compare(a.Alert(), b.Alert()) }) {
		if len(remedies[kind]) == 0 && kinds[kind].procedure == "" {
			t.Errorf("the entry of %s would have neither a remedy nor a procedure", kind)
		}
		want += runbookEntry(kind, remedies[kind])
	}
	if *rewrite {
		testkit.NoError(t, os.WriteFile(runbookPage, []byte(want), 0o644))
	} else if shipped != want {
		t.Error("runbook.md is out of date: run " + rewriteCommand)
	}
}

// remediesOfCases returns the remedies that each kind has in the cases of find_test.go, without repetitions.
func remediesOfCases(t *testing.T) map[Kind][]Remedy {
	all := map[Kind][]Remedy{}
	for _, c := range cases {
		bubble.Test(t, func(*testing.T) {
			w := calm()
			c.change(w)
			for _, f := range NewCache(w).Get().Findings {
				for _, r := range f.Remedies {
					if r.Action == Wake { // the runbook's introduction says what to run after a repair
						if strings.HasPrefix(r.Case, "You have ") {
							continue
						}
						r.Command = ""
					}
					r = withPlaceholders(r)
					repeats := func(seen Remedy) bool { return seen.Case == r.Case || seen.Advice == r.Advice }
					if !slices.ContainsFunc(all[f.Kind], repeats) {
						all[f.Kind] = append(all[f.Kind], r)
					}
				}
			}
		})
	}
	return all
}

// The names and numbers that the cases use, and what the runbook has in their place.
var (
	nodeOfCase      = regexp.MustCompile(`\bn\d(@\d)?\b`)
	argumentsOfCase = map[string]string{"a": "NAME", "b": "NAME", "c": "ID", "h": "ID", "t1": "ID", "pod-2": "INSTANCE", "1": "N"}
	phrasesOfCase   = strings.NewReplacer(
		" Assent then resends all pending requests automatically.", "", // the runbook's introduction says so once
		", which is 0 MiB", "", " This one's limit is 0 MiB.", "", " of 5 a second", "", ": calls go to pod-1 and pod-2", "",
		"to 140", "to the sum of the pools", "the 4 agent", "all agent", "Add 2 nodes", "Add nodes", "Add 1 node", "Add a node",
		"/d/damaged", "history/damaged in the data directory", "with ,", "with that credential,",
		"node n1", "the node", " See "+docs+"guides/reservations.md", "",
	)
)

func withPlaceholders(r Remedy) Remedy {
	general := func(text string) string { return nodeOfCase.ReplaceAllString(phrasesOfCase.Replace(text), "NODE") }
	words := strings.Fields(r.Command)
	for i, word := range words {
		words[i] = cmp.Or(argumentsOfCase[word], general(word))
	}
	return Remedy{Case: general(r.Case), Advice: general(r.Advice), Command: strings.Join(words, " ")}
}

// flagName matches a flag in a remedy. Remedies are plain text, so the flag needs Markdown's backticks.
var flagName = regexp.MustCompile(`--[a-z][a-z-]*`)

func runbookEntry(kind Kind, remedies []Remedy) string {
	row := kinds[kind]
	var severities []string
	for _, severity := range bySeverity {
		if _, listed := row.delays[severity]; listed {
			severities = append(severities, string(severity))
		}
	}
	subject := "a node"
	if row.scope == aService {
		subject = "a service"
	}
	summary := strings.NewReplacer("Node %s", subject, "node %s", subject, "%s", subject).Replace(row.summary) + "."
	symptom := cmp.Or(row.symptom, flagName.ReplaceAllString(strings.ToUpper(summary[:1])+summary[1:], "`$0`"))
	text := fmt.Sprintf("\n### %s\n\n`%s` (%s). %s\n\n", row.alert, kind, strings.Join(severities, ", "), symptom)
	if row.procedure != "" {
		return text + "Follow " + strings.ReplaceAll(row.procedure, docs, "../") + ".\n"
	}
	for _, r := range remedies[:min(len(remedies), maxRemedies)] {
		text += flagName.ReplaceAllString("* *"+r.Case+":* "+r.Advice, "`$0`")
		if r.Command != "" {
			text += " `" + r.Command + "`"
		}
		text += "\n"
	}
	if len(remedies) > maxRemedies {
		text += "* `assent status` has the remedies for other causes.\n"
	}
	return text
}
