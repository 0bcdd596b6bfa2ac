package sqlagent

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"

	"github.com/assent-tx/assent/internal/protocol/refusal"
)

// Limits of one operation.
const (
	maxStatements     = 64
	maxDerived        = 1024 // statements of declared changes
	maxStatementBytes = 64 << 10
	maxArguments      = 1000
	maxMessageBytes   = 256
	maxResultRows     = 1000      // per statement
	maxResultBytes    = 256 << 10 // per operation, as JSON
)

// Operation is the payload of an operation.
type Operation struct {
	Statements []Statement `json:"statements"`

	key    string // the name of the list in error messages; empty for "statements"
	advice string // appended to error messages; may be empty
}

// Statement is one SQL statement with the values of its placeholders.
type Statement struct {
	SQL    string            `json:"sql"`
	Args   []json.RawMessage `json:"args"`
	Expect *Expectation      `json:"expect"`

	// Lists marks the arguments that are declared as lists. It is nil unless the statement is from a file.
	Lists []bool `json:"-"`
	// AnyRows is true for a derived statement for which no number of rows is unusual. Such a query returns
	// at most one row.
	AnyRows bool `json:"-"`
	// Implied is true for a derived query that only finds the reason for a refusal; see change.Traits. A request may
	// skip the query if the request's failure would not count as a no vote.
	Implied bool `json:"-"`

	silent    bool   // the operation's result omits this statement
	usualRows *int64 // see change.Traits
}

// Expectation is a condition on a statement's result. If it does not hold, the branch votes no.
type Expectation struct {
	Rows    *int64 `json:"rows"`    // rows changed or returned
	Message string `json:"message"` // the reason of the no vote; optional
	// Code is the optional code of the no vote. It is omitted if empty, so that older definitions keep their versions.
	Code string `json:"code,omitempty"`
}

// Decode parses a payload and checks its limits. Its errors are addressed to the payload's author. The result
// shares memory with payload.
func Decode(payload []byte) (*Operation, error) {
	op := new(Operation)
	if !scan(payload, op) {
		*op = Operation{}
		dec := json.NewDecoder(bytes.NewReader(payload))
		dec.DisallowUnknownFields()
		if err := dec.Decode(op); err != nil {
			return nil, fmt.Errorf(`the payload is not {"statements":[{"sql":"…","args":[…],"expect":{"rows":1}}]}: %w%s`,
				err, otherAgentHint(payload))
		}
		if _, err := dec.Token(); !errors.Is(err, io.EOF) {
			return nil, errors.New("the payload contains more than one JSON value")
		}
	}
	return op, op.checkLimits(maxStatements)
}

func (op *Operation) checkLimits(statements int) error {
	if n := len(op.Statements); n == 0 || n > statements {
		return fmt.Errorf("%d statements; 1 to %d are allowed", n, statements)
	}
	for i := range op.Statements {
		switch s := &op.Statements[i]; {
		case strings.TrimSpace(s.SQL) == "":
			return fmt.Errorf("statements[%d].sql is empty", i)
		case len(s.SQL) > maxStatementBytes:
			return fmt.Errorf("statements[%d].sql has %d bytes; at most %d are allowed", i, len(s.SQL), maxStatementBytes)
		case strings.ContainsRune(s.SQL, 0):
			return fmt.Errorf("statements[%d].sql contains a NUL", i)
		case len(s.Args) > maxArguments:
			return fmt.Errorf("statements[%d] has %d args; at most %d are allowed", i, len(s.Args), maxArguments)
		case s.Expect != nil && (s.Expect.Rows == nil || *s.Expect.Rows < 0):
			return fmt.Errorf("statements[%d].expect: rows must be set to 0 or more", i)
		case s.Expect != nil && (len(s.Expect.Message) > maxMessageBytes || strings.ContainsFunc(s.Expect.Message, unicode.IsControl)):
			return fmt.Errorf("statements[%d].expect: message must be one line of at most %d bytes", i, maxMessageBytes)
		case s.Expect != nil && s.Expect.Code != "" && !refusal.ValidCode(s.Expect.Code):
			return fmt.Errorf("statements[%d].expect: %w", i, refusal.CheckCode(s.Expect.Code))
		}
	}
	return nil
}

// otherAgentHint returns advice for a payload that is meant for another kind of agent, or "".
func otherAgentHint(payload []byte) string {
	var fields struct{ Commands, Messages, Op json.RawMessage }
	switch err := json.Unmarshal(payload, &fields); {
	case err == nil && fields.Op != nil:
		return `; "op" names a declared operation, but this service's agent has no --operations file`
	case err == nil && fields.Commands != nil:
		return `; "commands" are for a Redis agent, but this service is an SQL database`
	case err == nil && fields.Messages != nil:
		return `; "messages" are for the publish action of a message broker's agent, but this service is an SQL database`
	}
	return ""
}

// Unquote returns the text of an argument that is a JSON string. The result is never nil, and may share memory
// with raw.
func Unquote(raw json.RawMessage) ([]byte, error) {
	if inner := raw[1 : len(raw)-1]; literal(inner) {
		return inner, nil
	}
	var s string
	if err := json.Unmarshal(raw, &s); err != nil {
		return nil, err
	}
	return append([]byte{}, s...), nil
}
