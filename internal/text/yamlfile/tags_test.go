package yamlfile

import (
	"strings"
	"testing"
)

func TestTagWarnings(t *testing.T) {
	for text, line := range map[string]string{
		"a: 1\nif: {status: != frozen}":     "line 2:",
		"é: {ü: 1, if: ! is_frozen}":        "line 1:",
		"a: &x ! b":                         "line 1:",
		"a:\n  - !secret word":              "line 2:",
		"a: !!= b":                          "line 1:",
		"a: !!str 1\nb: '! c'\nd: e != f":   "",
		"sql: |\n  ! a\n# ! b\nc: hello! x": "",
		"a: [!":                             "",
	} {
		got := TagWarnings([]byte(text))
		if len(got) != min(len(line), 1) || line != "" && (!strings.HasPrefix(got[0], line) || strings.Contains(got[0], "secret")) {
			t.Errorf("%q: got %q, want %q", text, got, line)
		}
	}
}
