//go:build integration

package declare

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
)

// weights lists the weight of each character of a character set, up to U+1FFFF.
const weights = `WITH RECURSIVE d(i) AS (SELECT 0 UNION ALL SELECT i+1 FROM d WHERE i < 511),
	c(n) AS (SELECT a.i*256 + b.i FROM d a, d b WHERE b.i < 256 AND a.i NOT BETWEEN 0xD8 AND 0xDF AND a.i <= %d)
	SELECT n, HEX(WEIGHT_STRING(CONVERT(CHAR(n USING utf32) USING %s) COLLATE %s)) FROM c ORDER BY n`

// Characters that the server's default collations treat as equal must fold to one text. So must a character
// and the sequence that it expands to.
func TestFoldAgreesWithServer(t *testing.T) {
	server := mysqltest.Start(t, mysqltest.Options{})
	latest := "utf8mb4_0900_ai_ci"
	if server.MariaDB {
		latest = "utf8mb4_uca1400_ai_ci"
	}
	for name, c := range map[string]collation{latest: uca, "utf8mb4_unicode_ci": uca, "utf8mb4_general_ci": general, "latin1_swedish_ci": swedish} {
		charset, _, _ := strings.Cut(name, "_")
		lastBlock := 0xFF
		if charset == "latin1" {
			lastBlock = 0
		} else if name == latest { // the others equate all characters beyond U+FFFF
			lastBlock = 0x1FF
		}
		rows, err := server.Query(t.Context(), "mysql", fmt.Sprintf(weights, lastBlock, charset, name))
		if err != nil {
			t.Fatal(err)
		}
		first, all := map[string]string{"": ""}, map[rune]string{}
		for row := range strings.SplitSeq(rows, "\n") {
			number, weight, _ := strings.Cut(row, "|")
			n, _ := strconv.ParseInt(number, 10, 32)
			// The server truncates the longest expansions, and latin1 lacks most of U+0080 to U+009F.
			if len(weight) >= 32 || charset == "latin1" && n >= 0x80 && n <= 0x9F {
				continue
			}
			if all[rune(n)] = weight; weight != "" && first[weight] == "" {
				first[weight] = string(rune(n))
			}
		}
		compared := 0
		for r, weight := range all {
			if equal := equalText(weight, first); equal != string(r) {
				if compared++; fold("x"+string(r)+"x", c) != fold("x"+equal+"x", c) {
					t.Errorf("%s: %U equals %U, but they fold apart", name, r, []rune(equal))
				}
			}
		}
		if compared < 26 {
			t.Errorf("%s has only %d equal pairs", name, compared)
		}
	}
}

// equalText returns a text with the given weight, with one character for each of its units if possible. first has
// the first character of each weight.
func equalText(weight string, first map[string]string) string {
	const unit = 4
	if len(weight) <= unit {
		return first[weight]
	}
	var text strings.Builder
	for at := 0; at < len(weight); at += unit {
		character, found := first[weight[at:at+unit]]
		if !found {
			return first[weight]
		}
		text.WriteString(character)
	}
	return text.String()
}
