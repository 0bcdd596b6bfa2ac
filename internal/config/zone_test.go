package config

import (
	"strings"
	"testing"
)

func TestZoneComesFromFlagEnvironmentOrFile(t *testing.T) {
	path := write(t, "data: d\nzone: 1\n")
	expect := func(want string, args ...string) {
		t.Helper()
		s, err := parse(t, append(args, "--config", path)...)
		if err != nil || s.Zone != want {
			t.Errorf("zone %q, error %v; want %q", s.Zone, err, want)
		}
	}
	t.Setenv("ASSENT_ZONE", "") // as in a pod on a machine without a zone label
	expect("1")
	t.Setenv("ASSENT_ZONE", " eu-1B\n")
	expect("eu-1B")
	expect("c", "--zone=c")
	if _, err := parse(t, "--data=d", "--zone=a,b"); err == nil || !strings.Contains(err.Error(), "--zone") {
		t.Errorf("a list of zones: %v", err)
	}
}
