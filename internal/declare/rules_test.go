package declare

import (
	"strings"
	"testing"
)

func TestNewParameterDoesNotLockTheService(t *testing.T) {
	old := set(t, "debit", "id integer | account/{id}")
	for declaration, want := range map[string]string{
		"id integer, note string | account/{id}":          "account/1",
		"id integer, note string | acct/{id}":             "account/1 acct/1",
		"id integer, bank string | account/{bank}/x/{id}": "/ account/1",
		"id integer, note string":                         "/ account/1",
	} {
		r := &Rules{Current: []*Set{old, set(t, "debit", declaration)}}
		if got := derive(r, "", `{"op":"debit","id":1}`); got != want {
			t.Errorf("beside %q: locks = %q, want %q", declaration, got, want)
		}
	}
}

func TestUnchanged(t *testing.T) {
	const account = "id integer | account/{id}"
	next := set(t, "same", account, "added", account, "relocked", "id integer | acct/{id}", "widened", "id integer, note string | account/{id}")
	previous := set(t, "same", account, "removed", account, "relocked", account, "widened", account)
	for name, c := range map[string]struct {
		rules Rules
		want  string
	}{
		"after a restart":               {Rules{Current: []*Set{next}, Retired: []*Set{previous}}, "added same"},
		"beside an old instance":        {Rules{Current: []*Set{next, previous}}, "added removed same"},
		"after no declarations":         {Rules{Current: []*Set{next}, Retired: []*Set{previous, set(t)}}, ""},
		"beside an undeclared instance": {Rules{Current: []*Set{next, set(t)}}, ""},
	} {
		if got := strings.Join(c.rules.Unchanged(), " "); got != c.want {
			t.Errorf("%s: unchanged = %q, want %q", name, got, c.want)
		}
	}
}
