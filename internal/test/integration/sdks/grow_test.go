//go:build deep

package sdks

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The SDKs of 0.11.0 predate the growth. Their clients, own branches and participants must continue without a restart.
func TestGrowUnderReleasedSDKs(t *testing.T) {
	checkout := checkOut(t, "776d22f6")
	run := func(program string, args ...string) error {
		if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", args, err, out)
		}
		return nil
	}
	s := startSystemWith(t, "1", strings.Split(*transferLanguages, ","), func(language string) string {
		if language == "go" {
			program := filepath.Join(checkout, "relay")
			testkit.NoError(t, run("go", "-C", checkout, "test", "-c", "-vet=off", "-tags", "integration", "-o", program, "./internal/test/sdks"))
			return program
		}
		script := filepath.Join(checkout, "sdk", language, "relay.sh")
		runScriptAt(t, script, nil, "--build")
		return script
	})
	transfers := auditTransfers(t, s, func(l *load) {
		testkit.Poller{Timeout: patience, Interval: time.Second}.Eventually(t, func() error { // the checks may find a node that lags
			return run(binary(t), "cluster", "grow", "--yes", "--shards", "4", "--url", strings.Join(s.cluster.URLs(), ","))
		})
		for range 20 { // so that each relay meets every shard
			l.awaitProgress(t, s, "the growth")
		}
	})
	if i := slices.IndexFunc(transfers, func(tr transfer) bool { return tr.outcome == unknown }); i >= 0 {
		t.Errorf("a relay did not learn the outcome of %+v", transfers[i])
	}
}
