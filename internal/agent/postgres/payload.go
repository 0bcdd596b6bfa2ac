package postgres

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/assent-tx/assent/internal/agent/sqlagent"
)

// decode parses and validates a payload. Its errors are addressed to the payload's author. The result shares
// memory with payload.
func decode(payload []byte) (*sqlagent.Operation, error) {
	op, err := sqlagent.Decode(payload)
	if err != nil {
		return nil, err
	}
	for i := range op.Statements {
		s := &op.Statements[i]
		if word := transactionControl(s.SQL); word != "" {
			return nil, fmt.Errorf("statements[%d]: %s is not allowed: the agent begins and ends the transaction", i, word)
		}
		if why := sessionEffect(s.SQL); why != "" {
			return nil, fmt.Errorf("statements[%d]: %s", i, why)
		}
		if len(s.Args) > 0 && usesQuestionMarks(s.SQL) {
			return nil, fmt.Errorf("statements[%d]: ? is a MySQL placeholder, but this service is a PostgreSQL database: use $1, $2 and so on", i)
		}
	}
	return op, nil
}

// onlyQueries reports whether all statements of an operation appear to be read-only.
func onlyQueries(op *sqlagent.Operation) bool {
	return !slices.ContainsFunc(op.Statements, func(s sqlagent.Statement) bool { return !looksLikeQuery(s.SQL) })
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
