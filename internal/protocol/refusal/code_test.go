package refusal

import (
	"strings"
	"testing"
)

func TestSyntaxOfCodes(t *testing.T) {
	for code, valid := range map[string]bool{
		"insufficient": true, "Card.declined-51_x": true, "51": true, strings.Repeat("x", MaxCodeBytes): true,
		"": false, "sold out": false, "é": false, "a\n": false, `"`: false, "\xff": false, strings.Repeat("x", MaxCodeBytes+1): false,
	} {
		if ValidCode(code) != valid || (CheckCode(code) == nil) != valid {
			t.Errorf("%q: valid = %t (%v), want %t", code, ValidCode(code), CheckCode(code), valid)
		}
	}
}
