package yamlfile

import (
	"strings"
	"testing"
)

func TestUnknownTagsAreRejected(t *testing.T) {
	for text, line := range map[string]string{
		"a: 1\nif: {status: != frozen}":     "line 2:",
		"é: {ü: 1, if: ! is_frozen}":        "line 1:",
		"a: &x ! b":                         "line 1:",
		"a:\n  - !secret word":              "line 2:",
		"a: 1\nb: &secret$9":                "line 2:",
		"a: &my-name_1 b\nc: *my-name_1":    "",
		"a: 1\nb: {tag: &secret}":           "line 2:",
		"a: &secret\nb: 1":                  "line 1:",
		"a: &x ''\nb: &y\n  c: &z null":     "",
		"a: !!= b":                          "line 1:",
		"a: !!str 1\nb: '! c'\nd: e != f":   "",
		"sql: |\n  ! a\n# ! b\nc: hello! x": "",
	} {
		_, err := Parse([]byte(text))
		if (err == nil) != (line == "") || err != nil && (!strings.HasPrefix(err.Error(), line) || strings.Contains(err.Error(), "secret")) {
			t.Errorf("%q: got %v, want %q", text, err, line)
		}
	}
}
