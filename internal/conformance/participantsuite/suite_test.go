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
	if _, err := os.Stat(filepath.Join(dir, "restarted")); err != nil {
		t.Error(err)
	}
}

func TestSetupMistakesAreReported(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	const good = "service: s\neffects: 'echo 0 # ${marker}'\npayloads:\n  add: '\"${marker}\"'\n  refuse: '1'\n"
	o := conformance.Options{Timeout: time.Minute}
	for text, want := range map[string]string{
		"":                           "service and effects are required",
		good + "restrat: x":          "restrat",
		good + "features: [forgets]": `unknown feature "forgets"`,
		good + "  slow: '{'":         "is not JSON",
		good + "  fast: '1'":         "fast",
		good + "action: {name: a}":   "action must have",
		strings.Replace(good, "echo 0", "echo none", 1): `printed "none"`,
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

// The service acknowledges a rollback without stating its outcome.
func TestRequireOutcomeIsRecommendedOrEnforced(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"vote":"yes"}`) }))
	defer server.Close()
	const cases = "service: s\neffects: 'echo 0 # ${marker}'\npayloads:\n  add: '\"${marker}\"'\n  refuse: '1'\n"
	o := conformance.Options{Match: regexp.MustCompile("^rollback applies nothing"), Timeout: time.Minute}
	for more, want := range map[string]struct{ advised, fails bool }{
		"": {advised: true}, "identity: abc": {}, "features: [require_outcome]": {fails: true},
	} {
		report, err := RunService(t.Context(), server.URL, writeCases(t, cases+more), o)
		if err != nil {
			t.Fatal(err)
		}
		var text strings.Builder
		report.Summarize(&text)
		if strings.Contains(text.String(), "Recommended") != want.advised || (report.Results[0].Failure != "") != want.fails {
			t.Errorf("%q: %s", more, &text)
		}
	}
}
