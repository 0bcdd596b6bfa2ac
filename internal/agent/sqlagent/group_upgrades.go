package sqlagent

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// lockedRow identifies a row among the calls of a group.
type lockedRow struct {
	table change.TableName
	key   string
}

// splitUpgrades separates the members that would update a row which an earlier member has share-locked through a foreign
// key. The members in later need another transaction; see change/row_locks.go. The first member is always in now.
func splitUpgrades(members []*member) (now, later []*member) {
	shared := map[lockedRow]bool{}
	for _, m := range members {
		shares := m.rows(func(f change.Footprint) []change.Row { return f.Shares })
		var updates []lockedRow
		if len(shared)+len(shares) > 0 {
			updates = m.rows(func(f change.Footprint) []change.Row { return f.Updates })
		}
		if slices.ContainsFunc(updates, func(row lockedRow) bool { return shared[row] }) {
			later = append(later, m)
			continue
		}
		now = append(now, m)
		for _, row := range shares {
			if !slices.Contains(updates, row) {
				shared[row] = true
			}
		}
	}
	return now, later
}

// rows collects rows from the footprints of the call's steps. Its argument selects the rows of one footprint. Rehearsed
// steps count too, because their locks outlast the rehearsal.
func (m *member) rows(of func(change.Footprint) []change.Row) (rows []lockedRow) {
	for _, step := range m.Steps {
		if !step.Declared {
			continue
		}
		in := &m.plan[step.Index]
		for _, row := range of(in.derived.Footprints[step.key]) {
			var key strings.Builder
			for _, part := range row.Key {
				key.WriteString(part.Constant + strings.Trim(string(in.args[part.Param]), `"`) + ",")
			}
			rows = append(rows, lockedRow{row.Table, strings.ToLower(key.String())}) // most collations ignore case
		}
	}
	return rows
}
