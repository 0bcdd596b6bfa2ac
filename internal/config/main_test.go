package config

import (
	"os"
	"strings"
	"testing"
)

// TestMain hides the developer's own variables, such as those that select test servers, from the parser.
func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "ASSENT_") {
			_ = os.Unsetenv(name) // it fails only for an invalid name
		}
	}
	m.Run()
}
