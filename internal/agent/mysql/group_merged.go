package mysql

import (
	"context"
	"database/sql/driver"
	"errors"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// mergedStatement is a sqlagent.Merged with the literals of its rows.
type mergedStatement struct {
	*sqlagent.Merged
	keys    [][]string
	amounts []string
}

// skippedError means that a merged statement has not accepted all of its rows.
type skippedError struct{ mergedStatement }

func (*skippedError) Error() string { return "a merged statement has skipped a row" }

func bindMerged(merged []*sqlagent.Merged) ([]mergedStatement, error) {
	bound := make([]mergedStatement, len(merged))
	for i, s := range merged {
		bound[i].Merged = s
		for _, row := range s.Rows {
			var literals []string
			for _, value := range append(row.Key, row.Amount()) {
				literal, err := appendLiteral(nil, value)
				if err != nil {
					return nil, errors.Join(err, s.Skipped(nil))
				}
				literals = append(literals, string(literal))
			}
			bound[i].keys = append(bound[i].keys, literals[:len(row.Key)])
			bound[i].amounts = append(bound[i].amounts, literals[len(row.Key)])
		}
	}
	return bound, nil
}

// counted returns the statement for runCounted, and the number of rows that it must affect.
func (s mergedStatement) counted() (text string, rows int64) {
	if text = s.Expand(s.keys, s.amounts); s.Writes {
		return text, int64(len(s.Rows))
	}
	return countedTest(text), 1
}

// undo rolls a failed request back to its savepoint. If a merged statement has skipped rows, the request with the
// rollback also finds out which rows. Only the calls on those rows are then excluded from merging.
func (tx *groupTx) undo(ctx context.Context, savepoint string, failure error) error {
	s, skipped := errors.AsType[*skippedError](failure)
	if !skipped {
		return tx.session.exec(ctx, "ROLLBACK TO "+savepoint)
	}
	rows, err := tx.session.QueryContext(ctx, "ROLLBACK TO "+savepoint+"; "+s.ExpandPositions(s.keys, s.amounts), nil)
	if err != nil {
		return err
	}
	var accepted []int
	err = eachRow(rows, func(values []driver.Value) error {
		position, _ := values[0].(int64)
		accepted = append(accepted, int(position))
		return nil
	})
	if len(accepted) == len(s.Rows) { // all rows pass now, so the cause was in the work that has been undone
		accepted = nil
	}
	_ = s.Skipped(accepted) // the caller already has an error to return
	return errors.Join(err, rows.Close())
}
