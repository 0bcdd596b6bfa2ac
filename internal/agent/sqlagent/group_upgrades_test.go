package sqlagent

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
	"github.com/assent-tx/assent/participant"
)

func TestGroupUpgradesNoSharedLock(t *testing.T) {
	integer := func(name string) change.Column {
		return change.Column{Name: name, Kind: change.Integer, Bits: 32, Nullable: name == "parent"}
	}
	table := &change.Table{
		Schema: "shop", Name: "item", Keys: [][]string{{"id"}}, Columns: []change.Column{integer("id"), integer("n"), integer("parent")},
		Constraints: []change.Constraint{{
			Kind: change.ForeignKey, Columns: []string{"parent"},
			Parent: change.TableName{Schema: "shop", Name: "item"}, ParentColumns: []string{"id"},
		}},
	}
	file, err := deriveOn(t.Context(),
		"take: {take: item.n, by: id, amount: 1}\nrefer: {insert: item, values: {child: id, id: parent}, set: {n: 0}}", table)
	if err != nil {
		t.Fatal(err)
	}
	decisions := map[string]participant.Phase{"confirm": participant.PhaseCommit, "cancel": participant.PhaseRollback}
	// A call is a list of operations, each with its row.
	for _, c := range []struct {
		calls []string
		later []int
	}{
		{[]string{"refer:1", "take:1", "take:2", "cancel:1", "confirm:1"}, []int{1, 3}},
		{[]string{"take:1", "refer:1", "take:2"}, nil},
		{[]string{"take:1 refer:1", "take:1 refer:1"}, nil},
		{[]string{"take:1 refer:2", "take:2 refer:1", "take:1"}, []int{1}},
	} {
		var members []*member
		for _, call := range c.calls {
			m := &member{}
			for operation := range strings.FieldsSeq(call) {
				name, row, _ := strings.Cut(operation, ":")
				in := invocation{template: file["take"], args: arguments{"id": json.RawMessage(row), "child": Quote("9")}}
				if name == "refer" {
					in.template = file[name]
				}
				m.plan = append(m.plan, in)
				if phase, ends := decisions[name]; ends {
					m.Steps = m.plan.endSteps(phase)
				} else {
					m.Steps = m.plan.reserveSteps(false)
				}
			}
			members = append(members, m)
		}
		now, later := splitUpgrades(members)
		var got []int
		for _, m := range later {
			got = append(got, slices.Index(members, m))
		}
		if !slices.Equal(got, c.later) || len(now)+len(later) != len(members) {
			t.Errorf("%q: the calls %v wait and %d run, want %v to wait", c.calls, got, len(now), c.later)
		}
	}
}
