package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestRestoreReadsStandardInput(t *testing.T) {
	whole := aBackup(t)
	for name, c := range map[string]struct {
		input    []byte
		flags    string
		code     int
		want     string
		restores bool
	}{
		"restore":            {whole, "", exitOK, "as incarnation 4", true},
		"other shards":       {whole, "--shards 3", exitOK, "from 2 to 3", true},
		"check":              {whole, "--check", exitOK, "TAKEN AT", false},
		"check other shards": {whole, "--check --shards 3", exitOK, "TAKEN AT", false},
		"truncated":          {whole[:len(whole)-1], "", exitFailed, "standard input: ", false},
		"empty":              {nil, "", exitFailed, "standard input: ", false},
	} {
		t.Run(name, func(t *testing.T) {
			data, out := filepath.Join(t.TempDir(), "data"), &testkit.LogBuffer{}
			args := append([]string{"restore", "--from", "-", "--data", data, "--node", "n1"}, strings.Fields(c.flags)...)
			pipe := bytes.NewBuffer(c.input) // cannot seek
			if code := run(t.Context(), args, &streams{pipe, out, out}); code != c.code || !out.Contains(c.want) {
				t.Errorf("exit code %d, want %d and %q\n%s", code, c.code, c.want, out)
			}
			if _, err := os.Stat(data); (err == nil) != c.restores {
				t.Errorf("the data directory exists: %t, want %t", err == nil, c.restores)
			}
		})
	}
}
