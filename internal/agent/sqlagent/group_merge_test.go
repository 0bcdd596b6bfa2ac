package sqlagent

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// After an edit of the file, one group can confirm reservations of both versions.
func TestMergeKeepsApartOtherKeyColumns(t *testing.T) {
	table := &change.Table{Schema: "shop", Name: "item", Keys: [][]string{{"a"}, {"b"}}, Columns: []change.Column{
		{Name: "a", Kind: change.Integer, Bits: 32}, {Name: "b", Kind: change.Integer, Bits: 32}, {Name: "n", Kind: change.Integer, Bits: 32},
	}}
	var work []*Work
	for i, column := range []string{"a", "b", "a"} {
		file, err := deriveOn(t.Context(), "add: {give: item.n, by: {x: "+column+"}, amount: 1}", table)
		if err != nil {
			t.Fatal(err)
		}
		mergeable := &file["add"].derived.Mergeables[0]
		in := &invocation{args: map[string]json.RawMessage{"x": fmt.Append(nil, i)}}
		work = append(work, &Work{merges: true, parts: []part{{statement: mergeable.Confirm, mergeable: mergeable, in: in}}})
	}
	merged, _ := Merge(work)
	var got []string
	for _, s := range merged {
		var keys [][]string
		for _, row := range s.Rows {
			keys = append(keys, []string{string(row.Key[0])})
		}
		_, where, _ := strings.Cut(s.Expand(keys, []string{"1"}), " WHERE ")
		got = append(got, where)
	}
	slices.Sort(got)
	if want := []string{"`a` IN (0, 2)", "`b` IN (1)"}; !slices.Equal(got, want) {
		t.Errorf("the statements select %q, want %q", got, want)
	}
}
