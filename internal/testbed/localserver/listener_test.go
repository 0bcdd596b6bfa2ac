//go:build deep

package localserver

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestListenerMustBeTheProcessOrItsDescendant(t *testing.T) {
	listener := testkit.Value(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer listener.Close()
	child := exec.CommandContext(t.Context(), "sleep", "600")
	testkit.NoError(t, child.Start())
	t.Cleanup(func() { _ = child.Wait() })
	for name, c := range map[string]struct {
		pid  int
		want error
	}{
		"the listener":    {os.Getpid(), nil},
		"its parent":      {os.Getppid(), nil},
		"another process": {child.Process.Pid, ErrPortTaken},
	} {
		if err := CheckListener(listener.Addr().String(), c.pid); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
