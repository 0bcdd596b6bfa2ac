package redis

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	jsonv2 "encoding/json/v2"

	"github.com/assent-tx/assent/internal/text/input"
)

// The limits keep a script short, because the server serves no other client while it runs.
const (
	maxCommands       = 64   // per operation
	maxBranchCommands = 1024 // for all operations of a branch
	maxBranchBytes    = 4 << 20
	maxNameBytes      = 4 << 10 // of a key or field
	maxStreamFields   = 256
	maxResultBytes    = 1_040_000 // as JSON: the limit of prepare.lua, and room for the framing of each command
	maxInteger        = 1<<53 - 1 // Lua's numbers are exact up to here
	maxTTL            = 100 * 365 * 24 * time.Hour
)

const payloadForm = `{"commands":[{"op":"add","key":"stock:42","by":-3,"min":0}]}`

// command is a validated command, in the form that the scripts read and records store.
type command struct {
	At     string   `json:"at"` // its position, for messages
	Op     string   `json:"op"`
	Key    string   `json:"key"`
	Field  *string  `json:"field,omitempty"`
	Value  *string  `json:"value,omitempty"`
	Expect *string  `json:"expect,omitempty"`
	Absent bool     `json:"absent,omitempty"` // expect no value
	Exists bool     `json:"exists,omitempty"` // expect any value
	TTL    string   `json:"ttl,omitempty"`    // in milliseconds
	By     string   `json:"by,omitempty"`
	Min    string   `json:"min,omitempty"`
	Max    string   `json:"max,omitempty"`
	Fields []string `json:"fields,omitempty"` // names and values in turn
}

// parameters lists what each op accepts besides op and key.
var parameters = map[string]struct{ required, optional []string }{
	"get":    {nil, []string{"field", "expect"}},
	"set":    {[]string{"value"}, []string{"field", "expect", "ttl"}},
	"delete": {nil, []string{"field", "expect"}},
	"add":    {[]string{"by"}, []string{"field", "expect", "exists", "min", "max", "ttl"}},
	"push":   {[]string{"value"}, nil},
	"append": {[]string{"fields"}, nil},
}

// branch holds the commands of all operations of a branch.
type branch struct {
	commands []command
	counts   []int // commands per operation
}

// decodeBranch parses and validates payloads. Its errors are written for the author of the payloads.
func decodeBranch(payloads []json.RawMessage, prefix string) (branch, error) {
	var b branch
	size := 0
	for i, payload := range payloads {
		size += len(payload)
		if size > maxBranchBytes {
			return branch{}, fmt.Errorf("the operations for this service have more than %d bytes", maxBranchBytes)
		}
		operation := ""
		if len(payloads) > 1 {
			operation = operationLabel(i)
		}
		list, err := decodePayload(payload)
		if err != nil {
			return branch{}, fmt.Errorf("%s%w", operation, err)
		}
		if len(b.commands)+len(list) > maxBranchCommands {
			return branch{}, fmt.Errorf("the operations for this service have more than %d commands", maxBranchCommands)
		}
		for j, members := range list {
			c := command{At: fmt.Sprintf("%scommands[%d]", operation, j)}
			if err := c.decode(members, prefix); err != nil {
				return branch{}, fmt.Errorf("%s: %w", c.At, err)
			}
			b.commands = append(b.commands, c)
		}
		b.counts = append(b.counts, len(list))
	}
	return b, nil
}

// decodePayload returns the members of each command. It rejects duplicate names and invalid Unicode, which
// would otherwise be stored in a changed form.
func decodePayload(payload []byte) ([]map[string]jsontext.Value, error) {
	var members map[string]jsontext.Value
	var syntax *jsontext.SyntacticError
	switch err := jsonv2.Unmarshal(payload, &members); {
	case errors.As(err, &syntax):
		return nil, fmt.Errorf("the payload has a duplicate name or invalid Unicode at %.100q", syntax.JSONPointer)
	case members["statements"] != nil:
		return nil, errors.New(`"statements" are for an SQL database, but this service is a Redis database: use ` + payloadForm)
	case members["messages"] != nil:
		return nil, errors.New(
			`"messages" are for the publish action of a message broker's agent, but this service is a Redis database: use ` + payloadForm)
	}
	var list []map[string]jsontext.Value
	if jsonv2.Unmarshal(members["commands"], &list) != nil {
		return nil, errors.New("the payload is not of the form " + payloadForm)
	}
	delete(members, "commands")
	if len(members) > 0 {
		return nil, fmt.Errorf("the payload has the unknown field %.40q", slices.Min(slices.Collect(maps.Keys(members))))
	}
	if len(list) == 0 || len(list) > maxCommands {
		return nil, fmt.Errorf("%d commands; 1 to %d are allowed", len(list), maxCommands)
	}
	return list, nil
}

func (c *command) decode(members map[string]jsontext.Value, prefix string) error {
	_ = jsonv2.Unmarshal(members["op"], &c.Op) // anything but a string leaves it empty
	c.Op = strings.ToLower(c.Op)
	accepted, known := parameters[c.Op]
	if !known {
		return fmt.Errorf("unknown op %.40q: use get, set, delete, add, push or append", c.Op)
	}
	required := append([]string{"op", "key"}, accepted.required...)
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if !slices.Contains(required, name) && !slices.Contains(accepted.optional, name) {
			return fmt.Errorf("%s has no parameter %.40q: it takes %s",
				c.Op, name, strings.Join(slices.Concat(required[1:], accepted.optional), ", "))
		}
		if err := c.set(name, members[name]); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	for _, name := range required {
		if members[name] == nil {
			return fmt.Errorf("%s requires %q", c.Op, name)
		}
	}
	switch {
	case c.Key == "" || len(c.Key) > maxNameBytes:
		return fmt.Errorf("key: use 1 to %d bytes", maxNameBytes)
	case strings.HasPrefix(c.Key, prefix+":"):
		return fmt.Errorf("key: keys that begin with %s: hold the agent's records", prefix)
	case c.Field != nil && len(*c.Field) > maxNameBytes:
		return fmt.Errorf("field: use at most %d bytes", maxNameBytes)
	case c.Field != nil && c.TTL != "":
		return errors.New("ttl cannot be combined with field")
	case c.Exists && c.TTL != "":
		return errors.New("ttl cannot be combined with exists: it applies only if the add creates the key")
	}
	return nil
}

// set parses the value of one parameter.
func (c *command) set(name string, value jsontext.Value) (err error) {
	switch name {
	case "key":
		c.Key, err = text(value)
	case "field":
		c.Field, err = textPointer(value)
	case "value":
		c.Value, err = textPointer(value)
	case "expect":
		c.Absent = value.Kind() == 'n'
		if !c.Absent {
			c.Expect, err = textPointer(value)
		}
	case "exists":
		c.Exists = value.Kind() == 't'
		if !c.Exists {
			err = errors.New(`must be true or omitted; to require that there is no value, use "expect": null`)
		}
	case "by":
		c.By, err = integer(value)
	case "min":
		c.Min, err = integer(value)
	case "max":
		c.Max, err = integer(value)
	case "ttl":
		c.TTL, err = milliseconds(value)
	case "fields":
		c.Fields, err = streamFields(value)
	}
	return err
}

// text returns a JSON string, or a number as it is written.
func text(value jsontext.Value) (s string, err error) {
	switch value.Kind() {
	case '"':
		err = jsonv2.Unmarshal(value, &s)
		return s, err
	case '0':
		return string(value), nil
	default:
		return "", errors.New("must be a string or a number; encode anything else as a string")
	}
}

func textPointer(value jsontext.Value) (*string, error) {
	s, err := text(value)
	return &s, err
}

// integer returns a whole number, which may be quoted, in the form that Redis accepts.
func integer(value jsontext.Value) (string, error) {
	s, _ := text(value) // empty after an error
	n, err := strconv.ParseInt(strings.TrimSuffix(s, ".0"), 10, 64)
	if err != nil || n > maxInteger || n < -maxInteger {
		return "", fmt.Errorf("must be an integer from -%[1]d to %[1]d", maxInteger)
	}
	return strconv.FormatInt(n, 10), nil
}

// milliseconds parses a duration, or a number of seconds as in Redis's own commands.
func milliseconds(value jsontext.Value) (string, error) {
	s, _ := text(value) // empty after an error
	if _, err := strconv.ParseFloat(s, 64); err == nil {
		s += "s"
	}
	d, err := input.Duration(s)
	if err != nil || d < time.Millisecond || d > maxTTL {
		return "", errors.New(`must be a duration such as "90s" or a number of seconds, from 1 ms to 100 years`)
	}
	return strconv.FormatInt(d.Milliseconds(), 10), nil
}

// streamFields returns the names and values of an object in their order.
func streamFields(value jsontext.Value) ([]string, error) {
	errForm := fmt.Errorf("must be an object with 1 to %d members, each a string or a number", maxStreamFields)
	d := jsontext.NewDecoder(bytes.NewReader(value))
	if token, err := d.ReadToken(); err != nil || token.Kind() != '{' {
		return nil, errForm
	}
	var fields []string
	for d.PeekKind() != '}' {
		member, _ := d.ReadValue() // after an error, text rejects it
		s, err := text(member)
		if err != nil || len(fields) == 2*maxStreamFields {
			return nil, errForm
		}
		fields = append(fields, s)
	}
	if len(fields) == 0 {
		return nil, errForm
	}
	return fields, nil
}

// withSetValues inserts the value of each set, which a record omits. The records of older agents are complete.
func (b *branch) withSetValues(stored []any) []any {
	if len(stored) == len(b.commands) {
		return stored
	}
	values := make([]any, 0, len(b.commands))
	for _, c := range b.commands {
		switch {
		case c.Op == "set":
			values = append(values, *c.Value)
		case len(stored) == 0: // an older agent has found the values too large to store
			return nil
		default:
			values, stored = append(values, stored[0]), stored[1:]
		}
	}
	return values
}

// results groups the commands' values by operation. It returns nil if they are too large for a response.
func (b *branch) results(stored []any) []json.RawMessage {
	values := b.withSetValues(stored)
	if len(values) != len(b.commands) {
		return nil
	}
	var results []json.RawMessage
	size := 0
	for _, count := range b.counts {
		list := make([]map[string]any, count)
		for i, value := range values[:count] {
			list[i] = map[string]any{"value": value}
			if s, ok := value.(string); ok && !utf8.ValidString(s) { // JSON cannot carry it as text
				list[i] = map[string]any{"value_base64": []byte(s)}
			}
		}
		values = values[count:]
		encoded, err := jsonv2.Marshal(map[string]any{"commands": list})
		size += len(encoded)
		if err != nil || size > maxResultBytes {
			return nil
		}
		results = append(results, encoded)
	}
	return results
}

// operationLabel starts the reason of a refusal in a branch with several operations.
func operationLabel(index int) string { return fmt.Sprintf("operation %d of this service: ", index+1) }

// refusedOperation returns the index of the operation that a reason is about, or nil. A record stores only the reason.
func refusedOperation(reason string, operations int) *int {
	for i := range operations {
		if strings.HasPrefix(reason, operationLabel(i)) {
			return &i
		}
	}
	return nil
}
