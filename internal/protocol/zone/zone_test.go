package zone

import (
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	for _, name := range []string{"", " ", "1", "eu-west-1a", " Rack 12\n", "fra1.hall_2", "Zürich", strings.Repeat("a", MaxNameBytes)} {
		if err := Check(name); err != nil {
			t.Errorf("Check(%q): %v", name, err)
		}
	}
	for _, name := range []string{"a,b", "$(ZONE)", "a\nb", "a\x1b[0m", "<b>", "a\u200bb", "\xff", strings.Repeat("a", MaxNameBytes+1)} {
		if Check(name) == nil {
			t.Errorf("Check(%q) returned no error", name)
		}
	}
}

func TestSame(t *testing.T) {
	for _, c := range []struct {
		a, b string
		want bool
	}{
		{"eu-1a", "eu-1a", true},
		{"EU-1a", " eu-1A\t", true},
		{"rack 1", "Rack1", true},
		{"eu-1a", "eu-1b", false},
		{"eu-1a", "", false},
		{"", " ", false},
	} {
		if got := Same(c.a, c.b); got != c.want {
			t.Errorf("Same(%q, %q) = %v", c.a, c.b, got)
		}
	}
}
