package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/config"
)

// The headers of a credential are read anew at each call. Neither the command's errors nor the log
// tell anything of them.
func TestCredentialFiles(t *testing.T) {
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
		"stripe@h=" + secret: "--credential stripe: the file behind its = does not exist",
		"stripe@h=/":         "--credential stripe: its file is none of headers",
	} {
		code, out, errText := assent(t, "", "serve", "--data", t.TempDir(), "--http", "127.0.0.1:0", "--grpc", "", "--credential", flag)
		if code == 0 || !strings.Contains(errText, want) || strings.Contains(out+errText, secret) {
			t.Errorf("%s: %d\n%s%s", flag, code, out, errText)
		}
	}

	write("Authorization: Bearer one\n")
	logged := &logBuffer{}
	credentials, err := actionCredentials(&config.Serve{Credential: []string{"stripe@h=" + file}}, newFollowed(prometheus.NewRegistry(), slog.New(slog.NewTextHandler(logged, nil))))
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
	if text := logged.String(); strings.Count(text, "cannot be read") != 1 || !strings.Contains(text, "--credential stripe") || strings.Contains(text, secret) {
		t.Error(text)
	}
}
