package sqlagent

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// deriveHolds parses and derives the entries of a file, for a database that has the table of holds.
func deriveHolds(ctx context.Context, entries string) (operationsFile, error) {
	return deriveOn(ctx, entries, &change.Table{Schema: "shop", Name: "item", Keys: [][]string{{"id"}}, HasPrimaryKey: true, Columns: []change.Column{
		{Name: "id", Kind: change.Integer, Bits: 32},
		{Name: "n", Kind: change.Integer, Bits: 32},
		{Name: "wide", Kind: change.Decimal, Precision: 60},
		{Name: "owner", Kind: change.Text, Nullable: true},
	}})
}

func deriveOn(ctx context.Context, entries string, item *change.Table) (operationsFile, error) {
	file, _, err := parseText([]byte(asFile(entries)), MySQL, false)
	if err != nil {
		return nil, err
	}
	file, err = deriver{
		dialect:   MySQL,
		readTable: func(context.Context, change.TableName) (*change.Table, error) { return item, nil },
		check:     func(context.Context, *Statement) error { return nil },
		facts: FactTables{
			Usable: func(context.Context, bool) (bool, error) { return true, nil },
			Holds:  HoldTable{State: func(context.Context, bool) (TableState, error) { return TableUsable, nil }},
		},
	}.deriveAll(ctx, file)
	return file, err
}

func TestMistakesInHoldsSayWhatToWrite(t *testing.T) {
	const take = "a: {take: item.n, by: id, hold: %s}"
	held := fmt.Sprintf(take, "15m")
	for entries, want := range map[string]string{
		fmt.Sprintf(take, "0s"):    "line 2: operation a: hold: \"0s\" is out of range: write a positive time of at most 30 days",
		fmt.Sprintf(take, "-5m"):   "out of range",
		fmt.Sprintf(take, "721h"):  "out of range",
		fmt.Sprintf(take, "15"):    "a unit is missing",
		fmt.Sprintf(take, "true"):  "use a number and a unit",
		fmt.Sprintf(take, ""):      "use a number and a unit",
		fmt.Sprintf(take, "[15m]"): "as in hold: 15m",

		"a: {give: item.n, by: id, hold: 15m}":                                     "nothing to hold: remove hold, or add a take, use or claim",
		"a: {claim: item.owner, by: id, from: x, to: null, hold: 15m}":             "a claim to null cannot be held",
		"a: {reserve: [{sql: SELECT 1}], hold: 15m}":                               "hold needs a declared take, use or claim",
		"a: {changes: [{take: item.n, by: id, hold: 15m}]}":                        "move it beside changes",
		"a: {take: item.n, by: id, holds: 15m}":                                    `did you mean "hold"`,
		"a: {take: item.n, by: {Hold: id}, hold: 15m}":                             "the parameter hold names a hold",
		"a: {take: item.wide, by: id, hold: 15m}":                                  "add a lower max_amount",
		"a: {changes: [{take: item.n, by: id}, {read: item.n, by: id}], hold: 1h}": "put it before that change",

		strings.Repeat("a", 55) + held:                        "use at most 55 characters",
		held + "\na.keep: {give: item.n, by: id}":             "line 3: the hold of a in line 2 adds the operation a.keep: give this one another name",
		"a.release: {statements: [{sql: SELECT 1}]}\n" + held: "adds the operation a.release",
	} {
		if _, err := deriveHolds(t.Context(), entries); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", entries, err, want)
		}
	}
}

func TestVariantsHaveTheirOwnParametersAndLocks(t *testing.T) {
	file, err := deriveHolds(t.Context(), `a:
  hold: 30 days
  changes: [{take: item.n, by: id, if: {owner: {param: seller}}}, {give: item.wide, by: {fund: id}, amount: fee}]`)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"a":         "map[amount:integer fee:integer fund:integer id:integer seller:string] item/{id}+ item/{fund}+",
		"a.hold":    "map[amount:integer hold:string id:integer seller:string] item/{id}+ item.hold/{hold}/{id}",
		"a.keep":    "map[amount:integer fee:integer fund:integer hold:string id:integer seller:string] item/{id}+ item/{fund}+ item.hold/{hold}/{id}",
		"a.release": "map[hold:string id:integer] item/{id}+ item.hold/{hold}/{id}",
	} {
		got := fmt.Sprint(file[name].Params)
		for _, lock := range file[name].Locks {
			got += " " + lock.Key + strings.Replace(modeNames[lock.Mode], "commute", "+", 1)
		}
		if merges := file[name].derived.Mergeables != nil; got != want || merges && name != "a" {
			t.Errorf("%s is %s, and merges: %t; want %s", name, got, merges, want)
		}
	}
}
