package sqltext

import (
	"iter"
	"strings"
	"testing"
)

// outline lists all tokens except spaces. A letter before a token shows its kind, and … after it shows that it is open.
func outline(tokens iter.Seq[Token]) string {
	labels := map[Kind]string{LineComment: "C:", BlockComment: "C:", String: "S:", QuotedName: "Q:", Number: "N:", Variable: "V:"}
	var parts []string
	for t := range tokens {
		if t.Kind != Space {
			parts = append(parts, labels[t.Kind]+t.Text+map[bool]string{true: "…"}[t.Open])
		}
	}
	return strings.Join(parts, "|")
}

func TestTokens(t *testing.T) {
	for _, c := range []struct{ sql, postgres, mysql string }{
		{"a -- b\rc\nd", "a|C:-- b|c|d", "a|C:-- b\rc|d"},
		{"1--1", "N:1|C:--1…", "1|-|-|1"},
		{"a # b", "a|#|b", "a|C:# b…"},
		{"/* /* */ a */", "C:/* /* */ a */", "C:/* /* */|a|*|/"},
		{"/*/ a", "C:/*/ a…", "C:/*/ a…"},
		{`'it''s' "a""'"`, `S:'it''s'|Q:"a""'"`, `S:'it''s'|Q:"a""'"`},
		{`date'\' a`, `date|S:'\'|a`, `date|S:'\' a…`},
		{`E'\'' a`, `S:E'\''|a`, `E|S:'\''|a`},
		{"`a\\` b", "`|a|\\|`|b", "Q:`a\\`|b"},
		{"$1 $x$ ' $x$", "$|N:1|S:$x$ ' $x$", "$1|$x$|S:' $x$…"},
		{"a$x$ $é$", "a$x$|S:$é$…", "a$x$|$é$"},
		{"1.5INTO t.1e5 @@x", "N:1.5|INTO|t|.|N:1|e5|@|@|x", "N:1.5|INTO|t|.|1e5|V:@@x"},
	} {
		if got := outline(PostgreSQL(c.sql)); got != c.postgres {
			t.Errorf("PostgreSQL(%q) = %q, want %q", c.sql, got, c.postgres)
		}
		if got := outline(MySQL(c.sql)); got != c.mysql {
			t.Errorf("MySQL(%q) = %q, want %q", c.sql, got, c.mysql)
		}
	}
}
