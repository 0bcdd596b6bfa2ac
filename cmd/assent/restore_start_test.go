package main

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/node/backup"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// startOrFail runs assent serve until it serves or has exited. It returns the log so far.
func startOrFail(t *testing.T, args ...string) (log string, stop func()) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	logged := &testkit.LogBuffer{}
	var running sync.WaitGroup
	running.Go(func() {
		defer cancel()
		run(ctx, append(args, "--grpc", ""), &streams{strings.NewReader(""), io.Discard, logged})
	})
	t.Cleanup(running.Wait)
	for ctx.Err() == nil && !strings.Contains(logged.String(), "msg=serving") {
		time.Sleep(10 * time.Millisecond)
	}
	return logged.String(), func() {
		cancel()
		running.Wait()
	}
}

func TestRestoredNodeKeepsRequiringAuthentication(t *testing.T) {
	succeed := func(args ...string) string {
		t.Helper()
		code, out, errText := assent(t, "", args...)
		if code != exitOK {
			t.Fatalf("%v: exit code %d\n%s%s", args, code, out, errText)
		}
		return out
	}
	wantLog := func(want string, args ...string) {
		t.Helper()
		log, stop := startOrFail(t, args...)
		stop()
		if !strings.Contains(log, want) {
			t.Errorf("%v: no %q in:\n%s", args, want, log)
		}
	}
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	var admin struct{ Token string }
	if err := json.Unmarshal([]byte(succeed("secure", "init", dir, "--nodes", "n1="+address, "--json")), &admin); err != nil {
		t.Fatal(err)
	}
	t.Setenv("ASSENT_TOKEN", admin.Token)
	t.Setenv(discovery.EnvAuthorities, filepath.Join(dir, "ca.pem"))
	settings, file, data := filepath.Join(dir, "n1", settingsFile), filepath.Join(dir, "backup"), filepath.Join(dir, "restored")
	_, stop := startOrFail(t, "serve", "--config", settings, "--data", filepath.Join(dir, "lost"))
	succeed("backup", "--url", "https://"+address, "--out", file, "--retry-for", "1m")
	stop()

	out := succeed("restore", "--from", file, "--data", data, "--node", "n1")
	wantLog("protection=full", strings.Fields(regexp.MustCompile(`serve --data .*`).FindString(out))...)
	plain := []string{"serve", "--data", data, "--node", "n1", "--http", address}
	wantLog("pass --drop-authentication", plain...)
	wantLog("msg=serving", append(plain, "--drop-authentication")...)

	if out := succeed("restore", "--from", file, "--config", settings); !strings.Contains(out, "--data "+filepath.Join(dir, "n1", "data")+" --node n1") {
		t.Errorf("the configured directory and name are not used:\n%s", out)
	}
}

func TestRestoreSaysWhatTheNodeStillNeeds(t *testing.T) {
	file := filepath.Join(t.TempDir(), settingsFile)
	for settings, want := range map[string]string{
		"node: n2":          `--config "${ASSENT_CONFIG:?`,
		"not a mapping":     `--config "${ASSENT_CONFIG:?`,
		"node: n1":          `--identities "${ASSENT_IDENTITIES:?`,
		"join: n2:7072":     "remove the setting join",
		"data: /srv/assent": "a start without --data uses /srv/assent",
	} {
		if err := os.WriteFile(file, []byte(settings), 0o600); err != nil {
			t.Fatal(err)
		}
		c := &restoreCmd{Data: "data", Node: "n1"}
		if got := c.startAdvice(backup.Header{Authenticated: true, Config: file}); !strings.Contains(got, want) {
			t.Errorf("with %q, no %q in:\n%s", settings, want, got)
		}
	}
}
