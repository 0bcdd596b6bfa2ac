package findings

import (
	"fmt"
	"strings"
	"testing"
)

func TestLostDirectoryAndDownVoterAdviseSalvage(t *testing.T) {
	w := calm()
	w.stop(2)
	w.vitals[1].DirectoryGone, w.cluster.Shards[0].Leader = true, ""
	got := fmt.Sprint(*NewCache(w).Get())
	for _, want := range []string{"assent backup --out FILE", "Node n3, which is down", "assent backup --data DIR"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing from %s", want, got)
		}
	}
}
