//go:build integration

package participantsuite

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/conformance"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func writeCases(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "cases.yaml")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// The service appends a line to a file for each do, so it is not idempotent.
func TestSuiteDetectsANonIdempotentRunningService(t *testing.T) {
	dir := t.TempDir()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var payload struct{ Seat string }
		if r.URL.Path != "/assent/actions/book/do" || json.NewDecoder(r.Body).Decode(&payload) != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		name := filepath.Join(dir, payload.Seat)
		lines, _ := os.ReadFile(name) // absent at first
		if err := os.WriteFile(name, append(lines, '\n'), 0o600); err != nil {
			t.Error(err)
		}
	}))
	defer server.Close()
	file := writeCases(t, fmt.Sprintf(`
service: hotel
action:
  name: book
  payloads: {add: '{"seat":"${marker}"}'}
effects: cat '%[1]s/${marker}' | wc -l
restart: touch '%[1]s/restarted'
`, dir))
	o := conformance.Options{Match: regexp.MustCompile("commit applies once|do takes effect|promise after a restart"), Timeout: time.Minute}
	report, err := RunService(t.Context(), server.URL+"/assent/", file, o)
	if err != nil {
		t.Fatal(err)
	}
	if r := report.Results; len(r) != 3 || r[0].Skip == "" || r[1].Skip+r[1].Failure != "" || !strings.HasPrefix(r[2].Failure, "2 effects") {
		t.Errorf("want a skip, a pass and a repeated effect: %+v", r)
	}
	if len(report.Advice) > 0 {
		t.Errorf("a service with only an action got advice about prepared branches: %q", report.Advice)
	}
	if _, err := os.Stat(filepath.Join(dir, "restarted")); err != nil {
		t.Error(err)
	}
}

func TestSetupMistakesAreReported(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	const good = "service: s\neffects: 'echo 0 # ${marker}'\npayloads:\n  add: '\"${marker}\"'\n  refuse: '1'\n"
	const onlyAction = "service: s\neffects: 'echo 0 # ${marker}'\naction: {name: a, payloads: {add: '\"${marker}\"'}}\n"
	o := conformance.Options{Timeout: time.Minute}
	for text, want := range map[string]string{
		"":                           "service and effects are required",
		good + "restrat: x":          "restrat",
		good + "features: [forgets]": `unknown feature "forgets"`,
		good + "  slow: '{'":         "is not JSON",
		good + "  fast: '1'":         "fast",
		good + "action: {name: a}":   "action must have",
		strings.Replace(good, "echo 0", "echo none", 1): `effects printed "none"`,

		good + "reserved: echo 0":                            "reserved must contain",
		good + "reserved: echo ${marker}":                    `reserved printed "none"`,
		good + "features: [execute]\ncomputes_digest: false": "must compute the digest",
		onlyAction + "reserved: 'echo 0 # ${marker}'":        "an action has no reservations",
	} {
		if _, err := RunService(t.Context(), server.URL, writeCases(t, text), o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
	if _, err := RunProgram(t.Context(), []string{"sh", "-c", "echo no database >&2"}, "", o); err == nil || !strings.Contains(err.Error(), "no database") {
		t.Errorf("a program that exits: %v", err)
	}
}

// A failure points to a section of the documentation, which must exist.
func TestRulesAreDocumented(t *testing.T) {
	for _, c := range Cases() {
		page, anchor, _ := strings.Cut(c.Doc, "#")
		text, err := os.ReadFile(filepath.Join("../../../docs", page))
		if heading := regexp.MustCompile(`(?im)^#+ ` + strings.ReplaceAll(anchor, "-", " ") + `$`); err != nil || !heading.Match(text) {
			t.Errorf("%s: no section %s: %v", c.Name, c.Doc, err)
		}
	}
}

func TestAcknowledgmentWithoutItsOutcomeFails(t *testing.T) {
	bare := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"vote":"yes"}`) }
	for _, more := range []string{"", "identity: abc"} {
		if text := summarizeService(t, bare, "^rollback applies nothing", more); !strings.Contains(text, "1 failed") {
			t.Errorf("%q: %s", more, text)
		}
	}
}

// summarize runs the matching cases against a service that votes yes to everything, and returns the report's summary.
// The service never has an effect. more is appended to its cases file.
func summarize(t *testing.T, match, more string) string {
	t.Helper()
	return summarizeService(t, testkit.ServeAgreement, match, more)
}

func summarizeService(t *testing.T, service http.HandlerFunc, match, more string) string {
	t.Helper()
	server := httptest.NewServer(service)
	defer server.Close()
	file := writeCases(t, "service: s\neffects: 'echo 0 # ${marker}'\npayloads:\n  add: '\"${marker}\"'\n  refuse: '1'\n"+more)
	report, err := RunService(t.Context(), server.URL, file, conformance.Options{Match: regexp.MustCompile(match), Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	report.Summarize(&text)
	return text.String()
}

func TestReservationsAreCheckedOrReportedAsUnchecked(t *testing.T) {
	for more, want := range map[string]string{
		"":                                "1 passed, 0 failed",
		"reserved: 'echo 0 # ${marker}'":  "1 passed, 0 failed",
		"reserved: 'echo 1 # ${marker}'":  "1 reservations of the branch, want 0",
		"reserved: 'echo -1 # ${marker}'": "-1 reservations of the branch, want 0",
	} {
		text := summarize(t, "^rollback applies nothing", more)
		if !strings.Contains(text, want) || strings.Contains(text, "Reservations were not checked") != (more == "") {
			t.Errorf("%q: want %q in:%s", more, want, text)
		}
	}
}

// The command reserved may be a formula that holds only for the payloads of prepared branches.
func TestReservationsAreNotCountedForAnAction(t *testing.T) {
	const more = "reserved: 'echo 1 # ${marker}'\naction: {name: a, undo: true, payloads: {add: '\"${marker}\"'}}"
	if text := summarize(t, "^action: do takes effect", more); !strings.Contains(text, "0 effects of the branch, want 1") {
		t.Errorf("want the case to get past its first count, and to fail because the do has no effect:%s", text)
	}
}

func TestCasesFileMayOptOutOfComputingTheDigest(t *testing.T) {
	for more, want := range map[string]string{
		"":                       "0 passed, 2 failed, 0 skipped",
		"computes_digest: true":  "0 passed, 2 failed, 0 skipped",
		"computes_digest: false": "0 passed, 1 failed, 1 skipped",
	} {
		if text := summarize(t, "^digest and count|^a wrong count", more); !strings.Contains(text, want) {
			t.Errorf("%q: want %q in:%s", more, want, text)
		}
	}
}
