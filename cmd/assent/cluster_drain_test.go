package main

import (
	"strings"
	"testing"
)

func TestDrainKeepsItsWarningWhileItWaits(t *testing.T) {
	leading := strings.NewReplacer(`"leader":"n1@1"`, `"leader":"n2@2"`, `"node":"n1",`, `"node":"n1","warning":"The quorum needs n2.",`).Replace(aCluster)
	for _, output := range []string{"text", "json"} {
		f, url := startFake(t, response{200, leading}, response{200, aCluster})
		if _, out, errText := assent(t, "", "cluster", "drain", "n2", "--wait", "-o", output, "--url", url); len(f.requests) != 2 || !strings.Contains(out, "The quorum needs n2.") {
			t.Errorf("sent %q\n%s%s", f.requests, out, errText)
		}
	}
}
