package sqlagent

import (
	"testing"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// Otherwise a file with a mistake would have the agent read all holds twice a second.
func TestLookIsRepeatedOnlyForNewInput(t *testing.T) {
	item := &change.Table{Name: "item", Columns: []change.Column{{Name: "id"}, {Name: "old"}, {Name: "new"}}}
	input := func(column string, isProvisional bool) lookInput {
		text := "operations: {buy: {take: item." + column + ", by: id, hold: 1h}}\nrenamed: {columns: {item.old: new}}"
		file, _, err := parseText([]byte(text), MySQL, false)
		if err != nil {
			t.Fatal(err)
		}
		tables := map[change.TableName]*change.Table{{Name: "item"}: item}
		return lookInputOf(&change.File{Operations: file.sources(), Tables: tables, IsProvisional: isProvisional})
	}
	for name, c := range map[string]struct {
		earlier, later lookInput
		covered        bool
	}{
		"a rejected file is parsed again": {input("new", true), input("new", true), true},
		"an edit holds the same column":   {input("old", false), input("old", true), true},
		"an edit holds another column":    {input("old", false), input("new", true), false},
		"the edit has been installed":     {input("new", true), input("new", false), false},
	} {
		if got := c.earlier.covers(c.later); got != c.covered {
			t.Errorf("%s: the earlier look suffices: %t, want %t", name, got, c.covered)
		}
	}
}
