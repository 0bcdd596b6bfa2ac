package postgres

import (
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
	"github.com/assent-tx/assent/internal/sdk/pgarray"
)

// bindMerged prepares the statements that are new to the session, and returns the checked form of each.
func (tx *groupTx) bindMerged(ctx context.Context, merged []*sqlagent.Merged) ([]boundStatement, error) {
	bound := make([]boundStatement, len(merged))
	for i, s := range merged {
		bound[i] = boundStatement{text: tx.checked.get(checkedKey{sql: s.SQL, rows: eachElement, types: s.Types}), checked: true}
		var err error
		if bound[i].args, err = mergedArguments(s); err == nil {
			err = tx.prepare(ctx, bound[i].text)
		}
		if err != nil { // not wrapped: the calls' own statements may work
			return nil, errors.Join(lostOrBlocked(err), errors.New(err.Error()), s.Skipped(nil))
		}
	}
	return bound, nil
}

func mergedArguments(s *sqlagent.Merged) ([][]byte, error) {
	arrays := make([][]byte, len(s.Rows[0].Key), len(s.Rows[0].Key)+1)
	if s.HasAmounts {
		arrays = append(arrays, nil)
	}
	for _, row := range s.Rows {
		for i := range arrays {
			var raw json.RawMessage
			if i < len(row.Key) {
				raw = row.Key[i]
			} else {
				raw = row.Amount()
			}
			value, err := argument(raw)
			if err != nil {
				return nil, err
			}
			arrays[i] = pgarray.Append(arrays[i], value)
		}
	}
	return arrays, nil
}

// readMerged reads the responses to the statements of bindMerged.
func readMerged(p *pgconn.Pipeline, merged []*sqlagent.Merged) error {
	for _, s := range merged {
		rows, err := nextResult(p)
		if err != nil {
			return s.Failure(err)
		}
		switch result := rows.Read(); {
		case result.Err != nil:
			return s.Failure(result.Err)
		case len(result.Rows) > 0:
			return s.Skipped(positions(result.Rows[0][0]))
		}
	}
	return nil
}

// positions parses the first column of a checked statement.
func positions(list []byte) (numbers []int) {
	for _, field := range strings.Fields(string(list)) {
		n, _ := strconv.Atoi(field)
		numbers = append(numbers, n)
	}
	return numbers
}
