//go:build deep

package rabbittest

import (
	"strings"
	"testing"
)

// The agent's tests cover the rest of this package, since each start of a server takes seconds.
func TestMissingInstallationIsReported(t *testing.T) {
	t.Setenv(InstallationVariable, t.TempDir())
	if _, err := New(); err == nil || !strings.Contains(err.Error(), InstallationVariable) {
		t.Fatalf("got %v, want an error that names the variable", err)
	}
}
