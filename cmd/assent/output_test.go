package main

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/assent-tx/assent/internal/node/server/rest"
)

// Control characters are escaped in every field of a response.
func TestOutputEscapesControlCharacters(t *testing.T) {
	const evil = "x\\u001b[2J\\u009b31m\\r\\u202ey" // JSON-escaped
	raw := strings.NewReplacer(`\u009b`, "\u009b", `\u202e`, "\u202e").Replace(evil)
	tx := strings.NewReplacer(`"service":"a"`, `"service":"`+raw+`"`, `"state":"refused"`, `"state":"`+raw+`"`, `no \u001b[31mfunds`, raw, `"operations":1`, `"operations":1,"results":["`+raw+`"],"last_error":"`+raw+`"`).Replace(abortedTx)
	service := strings.NewReplacer(`"name":"a"`, `"name":"`+raw+`"`, "http://h/p", "http://h/"+raw, `"tombstone"`, `"`+raw+`"`).Replace(aService)
	refusal := strings.Replace(refusedBy("X", "h"), "something", raw, 1)
	for command, a := range map[string]response{
		"txn get " + someID: {200, tx}, "txn list": {200, `{"transactions":[` + tx + `]}`}, "txn submit --op a=1": {200, tx}, "service get a": {200, service},
		"service list": {200, `{"services":[` + service + `]}`}, "txn get x": {http.StatusBadRequest, refusal},
		"locks": {200, `{"locks":[{"service":"` + raw + `","key":"` + raw + `","holders":[{"transaction":"` + raw + `","mode":"X"}]}]}`},
	} {
		for _, output := range []string{"text", "json"} {
			_, url := startFake(t, a)
			_, out, errText := assent(t, "", append(strings.Fields(command), "--url", url, "-o", output)...)
			if strings.ContainsAny(out+errText, "\x1b\u009b\r\u202e") || !utf8.ValidString(out) || !strings.Contains(out+errText, "[2J") {
				t.Errorf("%s as %s:\n%q\n%q", command, output, out, errText)
			}
			if output == "json" && a.status == 200 {
				var got, want any
				if json.Unmarshal([]byte(out), &got) != nil || json.Unmarshal([]byte(a.body), &want) != nil || !equal(got, want) {
					t.Errorf("%s: the output differs from the response: %s", command, out)
				}
			}
		}
	}
}

func equal(a, b any) bool {
	x, err := json.Marshal(a)
	y, err2 := json.Marshal(b)
	return err == nil && err2 == nil && string(x) == string(y)
}

func TestKeysWithSurroundingSpacesAreQuoted(t *testing.T) {
	_, url := startFake(t, response{200, `{"locks":[{"service":"a","key":"k ","holders":[{"transaction":"t","mode":"X"}]},{"service":"a","key":"k","holders":[{"transaction":"t","mode":"X"}]}]}`})
	if _, out, _ := assent(t, "", "locks", "--url", url); !strings.Contains(out, `"k "`) || strings.Contains(out, `"k"`) {
		t.Error(out)
	}
}

// Errors never echo the password of a DSN that was entered in the wrong place.
func TestMisplacedDSNDoesNotLeakItsPassword(t *testing.T) {
	const dsn = "postgres://app:secret@127.0.0.1:1/d"
	config := filepath.Join(t.TempDir(), "assent.yaml")
	if err := os.WriteFile(config, []byte("data: d\nagents:\n  - postgres: {service: a, dsn: 'mysql"+dsn[8:]+"'}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"agent", "postgres", dsn},
		{"agent", "postgres", "--service", "a", "--dsn-file", dsn},
		{"agent", "postgres", "--service", "a", "--dsn", dsn[11:] + "?sslmode=disable"},
		{"agent", "postgres", "--service", "a", "--" + dsn},
		{"agent", "postgres", "--service", "a", "--max-connections", dsn},
		{"serve", "--config", config},
		{"serve", "--data", dsn},
	} {
		if code, out, errText := assent(t, "", args...); code != exitUsage || strings.Contains(out+errText, "secret") {
			t.Errorf("%q: exit code %d\n%s%s", args, code, out, errText)
		}
	}
}

// A command warns only about misspellings of its own environment variables.
func TestMisspelledEnvironmentVariableWarns(t *testing.T) {
	_, url := startFake(t, response{200, `{"services":[]}`})
	t.Setenv("ASSENT_ENDPOINT", url)
	t.Setenv("ASSENT_RETENTON", "24h")
	t.Setenv("ASSENT_IMAGE", "assent:1")
	code, _, errText := assent(t, "", "service", "list", "--url", url)
	if code != 0 || errText != "assent: the variable ASSENT_ENDPOINT is set but not used: did you mean ASSENT_ENDPOINTS?\n" {
		t.Errorf("exit code %d: %s", code, errText)
	}
}

// Request files are accepted in the Unicode encodings that editors produce.
func TestRequestFilesAcceptUnicodeEncodings(t *testing.T) {
	const body = `{"id":"` + someID + `","operations":[{"service":"a","payload":"Zürich"}]}` + "\r\n"
	utf16 := []byte{0xff, 0xfe}
	for _, r := range body {
		utf16 = append(utf16, byte(r), byte(r>>8))
	}
	want := ""
	for _, raw := range []string{body, "\ufeff" + body, string(utf16)} {
		f, url := startFake(t, response{200, committedTx})
		code, _, errText := assent(t, raw, "txn", "submit", "-", "--url", url)
		if want == "" {
			want = f.requests[0]
		}
		if code != 0 || f.requests[0] != want {
			t.Errorf("%.10q: exit code %d, %s%s", raw, code, f.requests, errText)
		}
	}
	if code, _, errText := assent(t, strings.Replace(body, "ü", "\xfc", 1), "txn", "submit", "-"); code != exitUsage || !strings.Contains(errText, "save the file as UTF-8") {
		t.Errorf("a code page: exit code %d, %s", code, errText)
	}
}

const abortingWithoutVote = `{"id":"t","state":"aborting","abort":{"service":"a","message":"no vote from a: no route"},` +
	`"branches":[{"id":"1","service":"a","state":"rolling_back","last_error":"no route"}]}`

func TestListPrintsAnErrorOnce(t *testing.T) {
	_, url := startFake(t, response{200, `{"transactions":[` + abortingWithoutVote + `]}`})
	if _, out, _ := assent(t, "", "txn", "list", "--url", url); strings.Count(out, "no route") != 1 {
		t.Errorf("want the error once in:\n%s", out)
	}
}

func TestAdviceToDiscardNamesTheBranchAndItsDecision(t *testing.T) {
	const committing = `{"id":"t","state":"committing","branches":[{"id":"1","state":"committing","last_error":"no route"}]}`
	for body, want := range map[string]string{abortingWithoutVote: "--rollback t/1", committing: "--commit t/1"} {
		_, url := startFake(t, response{200, body})
		_, out, _ := assent(t, "", "txn", "get", someID, "--url", url)
		wantTexts(t, out, "If a branch is a reservation", "assent agent finish --discard "+want)
	}
}

func TestDiscardNamesTheRoleThatSeesItsOperations(t *testing.T) {
	var out strings.Builder
	discardedText(&out, &rest.Transaction{ID: "ID", Branches: []rest.Branch{{ID: "1", ResultsOmitted: true}}}, "1")
	if want := "role read-data can see them: assent txn get ID"; !strings.Contains(out.String(), want) {
		t.Errorf("%q is missing from:\n%s", want, &out)
	}
}

func TestAbortShowsTheCodeOfItsRefusal(t *testing.T) {
	got := abortText(&rest.Abort{Reason: "VOTED_NO", Service: "bank", Code: "insufficient", Message: "declined"})
	if want := "VOTED_NO by bank (insufficient): declined"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
