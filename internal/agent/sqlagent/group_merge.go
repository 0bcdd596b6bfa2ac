package sqlagent

import (
	"cmp"
	"encoding/json"
	"errors"
	"math/big"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/agent/sqlagent/change"
)

// The takes and gives of a group's calls are merged into one statement for each kind. A merged statement can accept
// calls, but never refuses one. If it skips a row, the request is undone. The calls on that row then run their own
// statements, which find the reason for the refusal.

// The stages of a request. The result is as if the decisions had run first, and then each prepare.
const (
	decidingStage = iota
	reservingStage
	onePhaseStage // the confirms of one-phase prepares
)

// part is what one change of a call adds to a merged statement.
type part struct {
	stage     int
	statement *change.MergedStatement
	mergeable *change.Mergeable
	in        *invocation
}

// split breaks the call's work into parts for merged statements. complete is false if some of the work cannot be merged.
func (m *member) split() (parts []part, complete bool) {
	for _, step := range m.Steps {
		if step.Control || step.rehearsed || step.NeedsRows {
			return nil, false
		}
		if len(step.Statements) == 0 {
			continue
		}
		in := &m.plan[step.Index]
		if !step.Declared || in.derived.Mergeables == nil {
			return nil, false
		}
		for i := range in.derived.Mergeables {
			p := part{stage: decidingStage, mergeable: &in.derived.Mergeables[i], in: in}
			switch {
			case step.key == "reserve":
				p.stage, p.statement = reservingStage, p.mergeable.Reserve
			case step.key == "cancel":
				p.statement = p.mergeable.Cancel
			case m.prepares():
				p.stage, p.statement = onePhaseStage, p.mergeable.Confirm
			default:
				p.statement = p.mergeable.Confirm
			}
			if p.statement != nil {
				parts = append(parts, p)
			}
		}
	}
	return parts, true
}

// Merged is one statement that does the same kind of work for several calls.
type Merged struct {
	*change.MergedStatement
	Rows  []*MergedRow // in the order in which to lock them
	stage int
}

// MergedRow is what the calls of a Merged do to one row.
type MergedRow struct {
	Key   []json.RawMessage
	id    string
	parts []part
	work  []*Work // work[i] is the call that parts[i] belongs to
}

// Merge returns the statements that replace as much of the work as possible, and the work that must follow them.
func Merge(work []*Work) (merged []*Merged, rest []*Work) {
	type rowOf struct {
		statement *Merged
		id        string
	}
	rows := map[rowOf]*MergedRow{}
	for _, w := range work {
		if !w.merges {
			rest = append(rest, w)
			continue
		}
		w.Results = make([]Result, len(w.Steps))
		for _, p := range w.parts {
			at := slices.IndexFunc(merged, func(s *Merged) bool { return s.stage == p.stage && s.Equal(p.statement) })
			if at < 0 {
				at, merged = len(merged), append(merged, &Merged{MergedStatement: p.statement, stage: p.stage})
			}
			s, row := merged[at], p.row()
			if known := rows[rowOf{s, row.id}]; known != nil {
				row = known
			} else {
				rows[rowOf{s, row.id}], s.Rows = row, append(s.Rows, row)
			}
			row.parts, row.work = append(row.parts, p), append(row.work, w)
		}
	}
	slices.SortFunc(merged, func(a, b *Merged) int { return cmp.Or(cmp.Compare(a.stage, b.stage), cmp.Compare(a.SQL, b.SQL)) })
	for _, s := range merged {
		slices.SortFunc(s.Rows, func(a, b *MergedRow) int { return compareKeys(a.id, b.id) })
	}
	return merged, rest
}

// row returns the part's row. Two spellings of one key become two MergedRows. A merged write matches only one of them,
// and skips the other.
func (p part) row() *MergedRow {
	row := &MergedRow{Key: make([]json.RawMessage, len(p.mergeable.Key))}
	for i, name := range p.mergeable.Key {
		row.Key[i] = p.in.args[name]
		row.id += string(row.Key[i]) + ","
	}
	return row
}

func (p part) amount() string {
	if p.mergeable.Amount == "" {
		return p.mergeable.Constant
	}
	return strings.Trim(string(p.in.args[p.mergeable.Amount]), `"`)
}

// Amount returns the total of the row's amounts, as a JSON number.
func (r *MergedRow) Amount() json.RawMessage {
	if len(r.parts) == 1 {
		return json.RawMessage(r.parts[0].amount())
	}
	var total, amount big.Rat
	for _, p := range r.parts {
		amount.SetString(p.amount()) // the amount has already been validated
		total.Add(&total, &amount)
	}
	places, _ := total.FloatPrec()
	return json.RawMessage(total.FloatString(places))
}

var errSkipped = errors.New("a merged statement has skipped a row")

// Skipped flags the calls whose rows the statement has skipped, and returns the error for Try. accepted has the
// positions of the other rows, counted from 1.
func (s *Merged) Skipped(accepted []int) error {
	for i, row := range s.Rows {
		if slices.Contains(accepted, i+1) {
			continue
		}
		for _, w := range row.work {
			w.apart = true
			w.Failed = w.Failed || len(row.work) == 1
		}
	}
	return errSkipped
}

// mergedError is the server's error in a merged statement.
type mergedError struct {
	error
	rows []*MergedRow
}

func (e *mergedError) Unwrap() error { return e.error }

// Failure returns the error for Try if the server has failed the statement with err.
func (s *Merged) Failure(err error) error { return &mergedError{err, s.Rows} }
