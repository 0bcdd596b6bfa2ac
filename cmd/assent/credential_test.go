package main

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// A credential's headers are reloaded for each call, and never appear in errors or the log.
func TestCredentialFilesAreReloadedAndNeverLogged(t *testing.T) {
	const secret = "sk_canary"
	file := filepath.Join(t.TempDir(), "stripe")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(secret)
	for flag, want := range map[string]string{
		"stripe@h=" + file:   "--credential stripe: its file: line 1 is no header",
		"stripe@h=" + secret: "--credential stripe: the file named after = does not exist",
		"stripe@h=/":         "--credential stripe: its file is not a header file",
	} {
		code, out, errText := assent(t, "", "serve", "--data", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--credential", flag)
		if code == 0 || !strings.Contains(errText, want) || strings.Contains(out+errText, secret) {
			t.Errorf("%s: %d\n%s%s", flag, code, out, errText)
		}
	}

	write("Authorization: Bearer one\n")
	logged := &testkit.LogBuffer{}
	credentials, err := actionCredentials(&config.Serve{Credential: []string{"stripe@h=" + file}}, newWatchedFiles(prometheus.NewRegistry(), slog.New(slog.NewTextHandler(logged, nil))))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ text, want string }{
		{"Authorization: Bearer one", "Bearer one"}, {"Authorization: Bearer two", "Bearer two"}, {secret, "Bearer two"}, {"Authorization: Bearer 3", "Bearer 3"},
	} {
		write(c.text)
		if got := credentials["stripe"].Header().Get("Authorization"); got != c.want {
			t.Errorf("%s: %q", c.text, got)
		}
	}
	if text := logged.String(); strings.Count(text, "cannot read a credential file") != 1 || !strings.Contains(text, "--credential stripe") || strings.Contains(text, secret) {
		t.Error(text)
	}
}

func TestExposedCredentialIsReportedAndUsed(t *testing.T) {
	s := newSecured(t)
	s.write("n1/pay", "Authorization: Bearer canary-old\nAuthorization: Bearer canary-new\n")
	testkit.NoError(s, os.Chmod(s.file("n1/pay"), 0o644))
	logged := s.serve("--credential", "pay@h="+s.file("n1/pay")).String()
	if !strings.Contains(logged, "chmod o-rw") || !strings.Contains(logged, "line 2 repeats") || strings.Contains(logged, "canary") {
		t.Error(logged)
	}
	for _, want := range []int{1, 0} {
		_, metrics := s.get("https", "/metrics", s.token, nil)
		if !strings.Contains(metrics, fmt.Sprintf("assent_file_exposed{flag=\"--credential pay\"} %d\n", want)) {
			t.Errorf("the metric is not %d", want)
		}
		var found string
		if !testkit.Poll(func() bool {
			_, found = s.get("https", "/v1/findings", s.token, nil)
			return strings.Contains(found, "file_exposed") == (want == 1)
		}) {
			t.Fatalf("want %d findings: %s", want, found)
		}
		testkit.NoError(s, os.Chmod(s.file("n1/pay"), 0o640))
	}
}

// One missing key must not take the coordinator away from every other service.
func TestCredentialWithoutKeyDoesNotStopTheNode(t *testing.T) {
	file := filepath.Join(t.TempDir(), "pay")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, unfilled := range []string{"Authorization: Bearer ${KEY}", "Authorization: Bearer ", `X-Key: ""`, "X-Key: # to do"} {
		write(unfilled)
		logged := &testkit.LogBuffer{}
		files := newWatchedFiles(prometheus.NewRegistry(), slog.New(slog.NewTextHandler(logged, nil)))
		credentials, err := actionCredentials(&config.Serve{Credential: []string{"pay@h=" + file}}, files)
		if err != nil {
			t.Errorf("%s: %v", unfilled, err)
			continue
		}
		for _, step := range []struct{ text, want string }{{unfilled, ""}, {"Authorization: Bearer one", "Bearer one"}, {unfilled, "Bearer one"}} {
			write(step.text)
			header, trouble := credentials["pay"].Header(), files.loadErrors["--credential pay"]()
			if header.Get("Authorization") != step.want || step.want == "" && header != nil || (trouble != nil) != (step.text == unfilled) {
				t.Errorf("%s: %q, %v; want %q", step.text, header, trouble, step.want)
			}
		}
		if text := logged.String(); strings.Count(text, "level=WARN") != 2 || strings.Count(text, "line 1 has") != 2 {
			t.Errorf("%s: want a warning at the start and one after the change:\n%s", unfilled, text)
		}
	}
}
