package trace_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/trace"
)

const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

func members(n int) string {
	var list []string
	for i := range n {
		list = append(list, fmt.Sprintf("k%d=v", i))
	}
	return strings.Join(list, ",")
}

// manyShort returns n members of 20 bytes each, including the commas.
func manyShort(n int) string {
	var list []string
	for i := range n {
		list = append(list, fmt.Sprintf("k%02d=%s", i, strings.Repeat("v", 15)))
	}
	return strings.Join(list, ",")
}

func TestTracestateIsValidatedAndBounded(t *testing.T) {
	long := "long=" + strings.Repeat("x", 200)
	for _, c := range []struct {
		name, want string
		states     []string
	}{
		{"none", "", nil},
		{"empty", "", []string{""}},
		{"one", "rojo=00f067aa0ba902b7", []string{"rojo=00f067aa0ba902b7"}},
		{"two headers", "a=1,b=2", []string{"a=1", "b=2"}},
		{"blanks and empty members", "a=1,b=2 3", []string{" a=1 \t,, b=2 3 ,"}},
		{"every character", "a_-*/@0= !\"#$%&'()*+-./:;<>?@[\\]^_`{|}~", []string{"a_-*/@0= !\"#$%&'()*+-./:;<>?@[\\]^_`{|}~"}},
		{"a key twice", "a=1,b=2", []string{"a=1,b=2,a=3"}},
		{"the maximum number of members", members(32), []string{members(32)}},
		{"too many members", "", []string{members(33)}},
		{"upper case", "", []string{"A=1"}},
		{"a space after the key", "", []string{"a =1"}},
		{"no value", "", []string{"a=,b=1"}},
		{"no key", "", []string{"=1"}},
		{"two equal signs", "", []string{"a=b=c"}},
		{"not ASCII", "", []string{"a=ü"}},
		{"a line break", "", []string{"a=1\r\nX-Other: 1"}},
		{"a long key", "", []string{strings.Repeat("k", 257) + "=1"}},
		{"a long value", "", []string{"a=" + strings.Repeat("x", 257)}},
		{"too long to propagate", "a=1," + long + ",b=2,c=" + strings.Repeat("y", 250), []string{"a=1," + long + ",b=2,c=" + strings.Repeat("y", 250) + ",d=" + strings.Repeat("z", 250)}},
		{"too long, with short members", manyShort(25), []string{manyShort(26)}},
	} {
		p, s := trace.Split(trace.Of([]string{parent}, c.states))
		if p != parent || s != c.want {
			t.Errorf("%s: %q, %q, want %q", c.name, p, s, c.want)
		}
	}
}

func TestTraceparentOfALaterVersionIsDowngraded(t *testing.T) {
	ids := parent[2:53]
	for header, want := range map[string]string{
		"01" + ids + "01":             parent,
		"01" + ids + "01-":            parent,
		"cc" + ids + "01-more fields": parent,
		"fe" + ids + "ff-00":          parent,
		"01" + ids + "fe":             "00" + ids + "00",
		"00" + ids + "03":             "00" + ids + "03",
		"00" + ids + "01-more":        "",
		"ff" + ids + "01-more":        "",
		"01" + ids + "01.more":        "",
		"01" + ids + "0g-more":        "",
		"01" + ids + "1":              "",
		"0x" + ids + "01":             "",
	} {
		got, state := trace.Split(trace.Of([]string{header}, []string{"a=1"}))
		if got != want || (state == "a=1") != (want != "") {
			t.Errorf("%q: %q with state %q, want %q", header, got, state, want)
		}
	}
}

func TestInvalidTraceparentIsDropped(t *testing.T) {
	for _, bad := range [][]string{
		nil,
		{parent, parent},
		{"nonsense"},
		{strings.ToUpper(parent)},
		{parent + "-"},
		{"ff" + parent[2:]},
		{" " + parent[1:]},
		{"00-00000000000000000000000000000000-b7ad6b7169203331-01"},
		{"00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01"},
	} {
		if got := trace.Of(bad, []string{"a=1"}); got != "" {
			t.Errorf("trace.Of(%q) = %q, want it empty", bad, got)
		}
	}
	if got := trace.Of([]string{parent}, nil); got != parent {
		t.Errorf("alone: %q", got)
	}
	if p, s := trace.Split(""); p != "" || s != "" {
		t.Errorf("nothing: %q, %q", p, s)
	}
}
