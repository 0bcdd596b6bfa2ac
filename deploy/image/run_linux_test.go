//go:build deep

package image

import (
	"runtime"
	"strings"
	"testing"

	"github.com/assent-tx/assent/deploy/image/imagetest"
	"github.com/assent-tx/assent/deploy/internal/deploytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestPulledImageRuns(t *testing.T) {
	deploytest.OnNetwork(t, func(n *deploytest.Network) {
		s, image := spec(t), startRegistry(t, "")+"/assent:test"
		s.Binaries[runtime.GOARCH] = n.Binary
		testkit.NoError(t, Push(t.Context(), image, testkit.Must(Build(s))))
		img := pull(image, runtime.GOARCH)
		host, container := n.Host("container"), imagetest.Unpack(t, img)
		run := func(args ...string) (string, error) {
			c := container
			c.Command = append(c.Command, args...)
			return host.Run(c)
		}

		if out, err := run(testkit.Must(img.ConfigFile()).Config.Cmd...); err == nil || !strings.Contains(out, "assent secure init") {
			t.Errorf("without settings it must refuse to serve, and say what to do: %v\n%s", err, out)
		}
		out, err := run("demo", "--transfers", "200", "--kills", "1", "--every", "1ms")
		testkit.NoError(t, err) // the exit code is that of its audit
		t.Log(out)
	})
}
