package store

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/protocol/refusal"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// Row is an outcome row.
//
// The table's columns never change, because older versions share the table, and the participant's role may not be
// allowed to alter it. So some fields are stored in columns that older versions ignore in the row's state. A prepared
// row stores its cluster in the column reason. A refused row stores Retryable, Code and Position in the column results.
type Row struct {
	outcome.Row
	Operations []json.RawMessage // with their marks; see checked.go
	Results    []json.RawMessage
	Cluster    string // the cluster that prepared the branch; not read back
	DecidedBy  string // of a prepared transaction, whose row says committed; see decider.go
}

// ReasonColumn returns the value of the reason column.
func (r *Row) ReasonColumn() string {
	if r.State == outcome.Prepared {
		return r.Cluster
	}
	if r.State == outcome.Committed && r.DecidedBy != "" {
		return deciderReason + r.DecidedBy
	}
	return r.Reason
}

// The results column of a refused row lists retryableMark and a causeMark, in that order and each only if it applies.
const retryableMark = `"retryable"`

type causeMark struct {
	Code     string `json:"code,omitempty"`
	Position *int   `json:"position,omitempty"`
}

// resultsColumn returns the elements of the results column.
func (r *Row) resultsColumn() (list []json.RawMessage) {
	cause := causeMark{r.Code, r.Position.Index()}
	if !r.Retryable && cause == (causeMark{}) {
		return r.Results
	}
	if r.Retryable {
		list = append(list, json.RawMessage(retryableMark))
	}
	if cause != (causeMark{}) {
		mark, _ := json.Marshal(cause) //nolint:errchkjson // a string and a number always encode
		list = append(list, mark)
	}
	return list
}

// readMarks reverses resultsColumn for a refused row.
func (r *Row) readMarks() {
	for _, element := range r.Results {
		var mark causeMark
		if string(element) == retryableMark {
			r.Retryable = true
		} else if json.Unmarshal(element, &mark) == nil {
			r.Code, r.Position = mark.Code, refusal.AtOptional(mark.Position)
		}
	}
}

// Columns returns the values that Queries.Settle assigns. list is Dialect.List.
func (r *Row) Columns(list func([]byte) any) ([]any, error) {
	operations, err := EncodeList(r.Operations)
	if err != nil {
		return nil, err
	}
	results, err := EncodeResults(r.resultsColumn())
	return []any{
		r.State, r.Digest, int64(r.OpCount), r.OnePhase, r.Token, int64(r.Term),
		list(operations), list(results), r.ReasonColumn(), time.Now().UnixMilli(),
	}, err
}

// Querier is a pool, a connection or a transaction.
type Querier interface {
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// ForEachRow runs a query. It scans each row into columns, and then calls visit.
func ForEachRow(ctx context.Context, q Querier, query string, args, columns []any, visit func()) error {
	rows, err := q.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := rows.Scan(columns...); err != nil {
			return err
		}
		visit()
	}
	return rows.Err()
}

// ReadRow returns the branch's row, whose state is None if there is none. query is Queries.Read, or
// Queries.Lock in a transaction that may write the row.
func ReadRow(ctx context.Context, q Querier, query string, key protocol.BranchKey) (*Row, error) {
	var r Row
	var operations, results Bytes
	var reason sql.NullString
	var term int64
	err := q.QueryRowContext(ctx, query, key.Transaction, key.Branch).
		Scan(&r.State, &r.Digest, &r.OpCount, &r.OnePhase, &r.Token, &term, &operations, &results, &reason)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return &r, nil
	case err != nil:
		return nil, fmt.Errorf("read outcome row: %w", err)
	}
	if _, unfinished := transitions[r.State]; unfinished {
		return nil, &UnfinishedError{key, r.State, r.OnePhase}
	}
	if !outcome.IsState(r.State) {
		return nil, fmt.Errorf("outcome row of %s/%d: unknown state %q", key.Transaction, key.Branch, protocol.Clip(r.State, 32))
	}
	r.Term, r.Reason = uint64(term), reason.String
	if r.Operations, err = DecodeOperations(operations); err != nil {
		return nil, err
	}
	if r.Results, err = DecodeList(results); err != nil {
		return nil, err
	}
	if r.State == outcome.Refused {
		r.readMarks()
	}
	return &r, nil
}

// OmittedResults stands for results that are too large to store. Its column is an empty array, which older versions read
// as no results. A branch without results has a nil list, and NULL in the column.
var OmittedResults = []json.RawMessage{}

// AreOmitted reports whether results are OmittedResults.
func AreOmitted(results []json.RawMessage) bool { return results != nil && len(results) == 0 }

// EncodeResults is like EncodeList, but keeps OmittedResults apart from no results.
func EncodeResults(results []json.RawMessage) ([]byte, error) {
	if AreOmitted(results) {
		return []byte("[]"), nil
	}
	return EncodeList(results)
}

// EncodeList encodes a JSON array. It returns nil for an empty list.
func EncodeList(list []json.RawMessage) ([]byte, error) {
	if len(list) == 0 {
		return nil, nil
	}
	// json.Marshal would rewrite the elements, and a handler must see the same bytes in every phase.
	b := []byte{'['}
	for i, v := range list {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(b, v...)
	}
	b = append(b, ']')
	if !json.Valid(b) {
		return nil, errors.New("a result is not valid JSON")
	}
	return b, nil
}

// DecodeList reverses EncodeList.
func DecodeList(encoded []byte) ([]json.RawMessage, error) {
	if encoded == nil {
		return nil, nil
	}
	var list []json.RawMessage
	if err := json.Unmarshal(encoded, &list); err != nil {
		return nil, fmt.Errorf("outcome row: %w", err)
	}
	return list, nil
}

// BytesOrNull passes raw bytes, because a text column would reject some valid JSON.
func BytesOrNull(encoded []byte) any {
	if encoded == nil {
		return nil
	}
	return encoded
}
