// Package dsntest provides a DSN file that a test can replace under a running agent, as a secret manager does.
// It also checks whether that agent could log in again.
package dsntest

import (
	"os"
	"path/filepath"
	"testing"
)

// File writes dsn to a new file. It returns the file's name, and a function that replaces its content.
func File(t testing.TB, dsn string) (name string, replace func(dsn string)) {
	t.Helper()
	name = filepath.Join(t.TempDir(), "dsn")
	replace = func(dsn string) {
		t.Helper()
		if err := os.WriteFile(name+".new", []byte(dsn), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(name+".new", name); err != nil {
			t.Fatal(err)
		}
	}
	replace(dsn)
	return name, replace
}
