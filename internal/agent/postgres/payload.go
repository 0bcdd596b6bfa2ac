package postgres

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// decode returns the statements of the payload at index in its branch. Its error is a no vote, unless the call
// must be retried. The result shares memory with payload.
func decode(ctx context.Context, catalog *sqlagent.Catalog, transaction string, payload []byte, index int) (*sqlagent.Operation, error) {
	op, err := catalog.Resolve(ctx, transaction, payload, index)
	if err != nil {
		return nil, err
	}
	for i := range op.Statements {
		if err := checkText(&op.Statements[i]); err != nil {
			return nil, sqlagent.NoAt(index, sqlagent.ClassPayload, "statements[%d]: %v", i, err)
		}
	}
	return op, nil
}

// checkText rejects a statement that could end its branch or leave state in the session.
func checkText(s *sqlagent.Statement) error {
	if word := transactionControl(s.SQL); word != "" {
		return fmt.Errorf("%s is not allowed: the agent begins and ends the transaction", word)
	}
	if why := sessionEffect(s.SQL); why != "" {
		return errors.New(why)
	}
	if name := agentObjectIn(s.SQL); name != "" {
		return fmt.Errorf("%s belongs to the agent: changing it could apply a transaction twice, or only in part", name)
	}
	if len(s.Args) > 0 && usesQuestionMarks(s.SQL) {
		return errors.New("? is a MySQL placeholder, but this service is a PostgreSQL database: use $1, $2 and so on")
	}
	return nil
}

// allQueries reports whether all statements of the operations appear to be read-only.
func allQueries(operations []*sqlagent.Operation) bool {
	return !slices.ContainsFunc(operations, func(op *sqlagent.Operation) bool {
		return slices.ContainsFunc(op.Statements, func(s sqlagent.Statement) bool { return !looksLikeQuery(s.SQL) })
	})
}

// argument converts a JSON value to a parameter in text format, whose type the server infers. A nil result
// means NULL.
func argument(raw json.RawMessage) ([]byte, error) {
	switch raw[0] {
	case 'n':
		return nil, nil
	case '"':
		text, err := sqlagent.Unquote(raw)
		if bytes.IndexByte(text, 0) >= 0 {
			return nil, errors.New("a NUL cannot be stored as text")
		}
		return text, err
	default: // numbers, booleans, objects and arrays are passed as written
		return raw, nil
	}
}
