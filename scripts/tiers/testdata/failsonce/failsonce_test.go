package failsonce

import (
	"os"
	"testing"
)

// The first run creates the directory that MARKER names, and fails.
func TestParent(t *testing.T) {
	t.Run("child", func(t *testing.T) {
		if os.Mkdir(os.Getenv("MARKER"), 0o700) == nil {
			t.Error("the first run fails")
		}
	})
}
