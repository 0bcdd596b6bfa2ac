//go:build integration

package plainsql

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// outcome is what a case's transactions have returned and left.
type outcome struct {
	results []result
	data    string // the tables that have changed, as in "account: 1 160, 2 100; log: a, b"
}

// result is what one transaction has returned.
type result struct {
	refusal string
	rows    []string // of all statements, as in "id=1 n=100"
	counts  []int64  // of the first statements; a vote omits its results if they have no rows
}

func (o outcome) String() string {
	var results []string
	for _, r := range o.results {
		if r.refusal != "" {
			results = append(results, "refused: "+r.refusal)
		} else {
			results = append(results, strings.Join(r.rows, ", "))
		}
	}
	return fmt.Sprintf("returns [%s] and leaves [%s]", strings.Join(results, " | "), o.data)
}

func (r *result) addRow(values map[string]string) {
	var fields []string
	for _, column := range slices.Sorted(maps.Keys(values)) {
		fields = append(fields, column+"="+values[column])
	}
	r.rows = append(r.rows, strings.Join(fields, " "))
}

// addEncoded adds the results of operations, as an agent encodes them.
func (r *result) addEncoded(t *testing.T, operations []json.RawMessage) {
	for _, encoded := range operations {
		var operation struct {
			Statements []struct {
				RowCount int64 `json:"row_count"`
				Rows     []map[string]json.RawMessage
			}
		}
		testkit.NoError(t, json.Unmarshal(encoded, &operation))
		for _, s := range operation.Statements {
			r.counts = append(r.counts, s.RowCount)
			for _, row := range s.Rows {
				values := map[string]string{}
				for column, value := range row {
					text := string(value)
					if value[0] == '"' {
						testkit.NoError(t, json.Unmarshal(value, &text))
					}
					values[column] = text
				}
				r.addRow(values)
			}
		}
	}
}

// exception is how some ways depart from a plain transaction. The zero value allows no departure.
type exception struct {
	ways       selector
	refusal    string // a pattern for the reason why each transaction is refused
	difference string // a pattern for outcome.String
}

func refused(ways selector, reason string) exception { return exception{ways: ways, refusal: reason} }

// differs is for a difference that the SQL reference lists.
func differs(ways selector, outcome string) exception {
	return exception{ways: ways, difference: outcome}
}

// check returns an error unless got departs from want exactly as e says.
func (e exception) check(got, want outcome) error {
	switch {
	case e.refusal != "":
		reason := regexp.MustCompile(e.refusal)
		if got.data != "" || slices.ContainsFunc(got.results, func(r result) bool { return !reason.MatchString(r.refusal) }) {
			return fmt.Errorf("it %s, but must be refused with %q", got, e.refusal)
		}
	case slices.ContainsFunc(got.results, func(r result) bool { return r.refusal != "" }):
		return fmt.Errorf("it %s, but must not be refused", got)
	case e.difference != "":
		if got.String() == want.String() || !regexp.MustCompile(e.difference).MatchString(got.String()) {
			return fmt.Errorf("it %s, but must match %q; plain SQL %s", got, e.difference, want)
		}
	case got.String() != want.String():
		return fmt.Errorf("it %s; plain SQL %s", got, want)
	default:
		for i, r := range got.results {
			if all := want.results[i].counts; !slices.Equal(r.counts, all[:min(len(r.counts), len(all))]) {
				return fmt.Errorf("its row counts are %v; those of plain SQL are %v", r.counts, all)
			}
		}
	}
	return nil
}
