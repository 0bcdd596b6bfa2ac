package main

import (
	"regexp"
	"strings"
	"testing"
)

func TestClusterStatusListsLaggingVoters(t *testing.T) {
	lagging := strings.Replace(aCluster, `"term":7,`, `"term":7,"lagging":[{"member":"n2@2","entries":4200,"seconds":95}],`, 1)
	_, url := startFake(t, response{200, lagging}, response{200, aCluster})
	_, out, errText := assent(t, "", "cluster", "status", "--url", url)
	if !regexp.MustCompile(`LAGGING VOTER.*\n0 +n2 +1m35s +4200`).MatchString(out) {
		t.Errorf("a voter lags:\n%s%s", out, errText)
	}
	if code, out, _ := assent(t, "", "cluster", "status", "--url", url); code != 0 || strings.Contains(out, "LAGGING") {
		t.Errorf("no voter lags: exit code %d\n%s", code, out)
	}
}
