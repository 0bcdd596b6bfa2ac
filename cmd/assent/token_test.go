package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/auth/login"
)

func TestTokenCommandsCreateRotateAndRevoke(t *testing.T) {
	file := filepath.Join(t.TempDir(), "identities.yaml")
	token := func(want int, args string) string {
		t.Helper()
		before, _ := os.ReadFile(file)
		code, out, errText := assent(t, "", append(strings.Fields("token "+args), "--identities", file)...)
		after, _ := os.ReadFile(file)
		if code != want || code != exitOK && (out != "" || string(before) != string(after)) {
			t.Fatalf("%s: exit %d, want %d: %s%s\n%s", args, code, want, out, errText, after)
		}
		return strings.TrimSpace(out)
	}
	works := func(token string) bool {
		ids, err := login.Open(file, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		who, err := ids.Token(t.Context(), token)
		return err == nil && who.Covers(access.Submit, "hotel")
	}
	token(exitFailed, "new shop")
	token(exitUsage, "new shop --role root")
	first := token(exitOK, "new shop --role submit:bank-*,hotel --role read")
	token(exitFailed, "new shop --role admin")
	token(exitFailed, "new a#b --role read")
	second := token(exitOK, "new shop")
	token(exitFailed, "new shop")
	token(exitFailed, "revoke shoq")
	if !works(first) || !works(second) {
		t.Error("both tokens must work during a rotation")
	}
	if token(exitOK, "revoke shop --old"); works(first) || !works(second) {
		t.Error("only the new token must work after a rotation")
	}
	if token(exitOK, "revoke shop"); works(second) {
		t.Error("a revoked token works")
	}

	_, out, errText := assent(t, "", "token", "new", "shop", "--role", "submit")
	_, lines, _ := strings.Cut(errText, "\n")
	if err := os.WriteFile(file, []byte(lines), 0o600); err != nil || !works(strings.TrimSpace(out)) {
		t.Errorf("the lines that are shown: %s, %v", lines, err)
	}
}

func TestUnwritableAuditFileFallsBackToTheLog(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "later")
	var instead strings.Builder
	file := &auditFile{name: filepath.Join(dir, "audit"), fallback: &instead, log: slog.New(slog.DiscardHandler)}
	_, _ = file.Write([]byte("1"))
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	_, _ = file.Write([]byte("2"))
	_, _ = file.Write([]byte("3"))
	if got, err := os.ReadFile(file.name); string(got) != "23" || instead.String() != "1" {
		t.Errorf("file %q (%v), log %q", got, err, &instead)
	}
}
