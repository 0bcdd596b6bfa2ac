package publish

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/assent-tx/assent/internal/protocol/trace"
	"github.com/assent-tx/assent/participant"
)

// The headers that the agent adds to every message.
const (
	// HeaderMessageID is TRANSACTION/BRANCH/INDEX. It is the same in every copy of a message.
	HeaderMessageID = "Assent-Message-Id"
	// HeaderToken orders the operations that have the same order key: a later operation has a greater
	// value, compared as text.
	HeaderToken = "Assent-Token"
)

// Limits of one operation.
const (
	maxMessages        = 64
	maxPayloadBytes    = 8 << 20
	maxHeaders         = 64       // per message
	maxHeaderBytes     = 32 << 10 // names and values of one message
	maxHeaderNameBytes = 255
)

// tokenPlaceholder is as long as a fencing token. A validation may precede the locks and lack a token, but
// must still measure the message as it will be published.
const tokenPlaceholder = "00000000-0000000000000000-0000000000000000"

// Destination is a struct with the fields of a message that are specific to a broker, tagged for JSON.
//
// A Destination may also have the method Valueless() bool. If that method returns true, the message must have no value,
// and Message.Value is nil.
type Destination interface {
	// Check rejects fields that no configuration of the broker would accept.
	Check() error
}

// Operation is a valid call of the action.
type Operation[D Destination] struct {
	Call     *participant.Call
	Messages []Message[D] // at least one, in the order of publication
}

// Message is ready to be sent as it is.
type Message[D Destination] struct {
	To      D
	ID      string // the value of HeaderMessageID
	Value   []byte
	JSON    bool     // Value is JSON text: it came from "value", not from "value_base64"
	Headers []Header // the user's, sorted by name, followed by the agent's
}

// Header is a header that every supported broker can carry: its name is printable ASCII without spaces and
// colons, and its value has no control characters but tabs.
type Header struct{ Name, Value string }

type wireMessage[D Destination] struct {
	To          D                  `json:",embed"`
	Value       jsontext.Value     `json:"value"`
	ValueBase64 *string            `json:"value_base64"`
	Headers     map[string]*string `json:"headers"`
}

// wireMessages stops decoding at the limit, so that a long list of empty messages cannot exhaust memory.
type wireMessages[D Destination] []wireMessage[D]

var errTooMany = fmt.Errorf("more than %d messages", maxMessages)

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (list *wireMessages[D]) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if dec.PeekKind() != '[' {
		return errors.ErrUnsupported // falls back to the default, which accepts null and rejects other values
	}
	if _, err := dec.ReadToken(); err != nil {
		return err
	}
	for dec.PeekKind() != ']' {
		if len(*list) == maxMessages {
			return errTooMany
		}
		var w wireMessage[D]
		if err := json.UnmarshalDecode(dec, &w); err != nil {
			return err
		}
		*list = append(*list, w)
	}
	_, err := dec.ReadToken()
	return err
}

// Decode parses and checks the payload of a call. Its errors are of type *RefusalError.
func Decode[D Destination](c *participant.Call) (*Operation[D], error) {
	payload := c.Operations[0]
	if len(payload) > maxPayloadBytes {
		return nil, Refuse(TooLarge, "the payload has %d bytes; at most %d are allowed", len(payload), maxPayloadBytes)
	}
	var wire struct {
		Messages wireMessages[D] `json:"messages"`
	}
	if err := json.Unmarshal(payload, &wire, json.RejectUnknownMembers(true)); err != nil {
		return nil, Refuse(InvalidPayload, "%s", describe(err))
	}
	if len(wire.Messages) == 0 {
		return nil, Refuse(InvalidPayload, "0 messages; 1 to %d are allowed", maxMessages)
	}
	// A message that is repeated after a restore must not get a higher token than the messages that followed it.
	token := cmp.Or(c.OriginalToken, c.Token)
	if c.Phase == participant.PhaseValidate && len(token) < len(tokenPlaceholder) {
		token = tokenPlaceholder
	}
	op := &Operation[D]{Call: c, Messages: make([]Message[D], len(wire.Messages))}
	traced := traceHeaders(c)
	for i := range wire.Messages {
		m := &op.Messages[i]
		if err := m.fill(&wire.Messages[i]); err != nil {
			return nil, Refuse(InvalidPayload, "messages[%d]: %v", i, err)
		}
		if !slices.ContainsFunc(m.Headers, isTraceHeader) { // the user's own context takes precedence
			m.Headers = append(m.Headers, traced...)
		}
		m.ID = fmt.Sprintf("%s/%d/%d", c.Transaction, c.Branch, i)
		m.Headers = append(m.Headers, Header{HeaderMessageID, m.ID})
		if token != "" {
			m.Headers = append(m.Headers, Header{HeaderToken, token})
		}
	}
	return op, nil
}

// traceHeaders returns the headers that continue the call's trace, without malformed ones.
func traceHeaders(c *participant.Call) []Header {
	parent, state := trace.Split(trace.Of([]string{c.TraceParent}, []string{c.TraceState}))
	switch {
	case parent == "":
		return nil
	case state == "":
		return []Header{{"traceparent", parent}}
	}
	return []Header{{"traceparent", parent}, {"tracestate", state}}
}

func isTraceHeader(h Header) bool {
	return strings.EqualFold(h.Name, "traceparent") || strings.EqualFold(h.Name, "tracestate")
}

// Scalar is the text of a field that may be written as a JSON string or number.
type Scalar string

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (s *Scalar) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if dec.PeekKind() != '0' {
		return errors.ErrUnsupported // falls back to the default for a string
	}
	number, err := dec.ReadValue()
	*s = Scalar(number)
	return err
}

func (m *Message[D]) fill(w *wireMessage[D]) (err error) {
	m.To = w.To
	if err := m.To.Check(); err != nil {
		return err
	}
	optional, ok := any(m.To).(interface{ Valueless() bool })
	switch {
	case ok && optional.Valueless():
		if w.Value != nil || w.ValueBase64 != nil {
			return errors.New("this kind of message has no value: remove it")
		}
	case (w.Value == nil) == (w.ValueBase64 == nil):
		return errors.New("set exactly one of value and value_base64")
	case w.Value != nil:
		m.Value, m.JSON = w.Value, true
	default:
		if m.Value, err = DecodeBase64(*w.ValueBase64); err != nil {
			return fmt.Errorf("value_base64: %w", err)
		}
	}
	m.Headers, err = checkHeaders(w.Headers)
	return err
}

// DecodeBase64 accepts the standard and the URL-safe alphabet, with or without padding. The result is not
// nil, even if it is empty.
func DecodeBase64(text string) ([]byte, error) {
	encoding := base64.RawStdEncoding
	if strings.ContainsAny(text, "-_") {
		encoding = base64.RawURLEncoding
	}
	return encoding.DecodeString(strings.TrimRight(text, "=\r\n"))
}

// checkHeaders returns the user's headers, sorted by name.
func checkHeaders(given map[string]*string) ([]Header, error) {
	if len(given) > maxHeaders {
		return nil, fmt.Errorf("%d headers; at most %d are allowed", len(given), maxHeaders)
	}
	headers := make([]Header, 0, len(given)+2)
	size := 0
	for _, name := range slices.Sorted(maps.Keys(given)) {
		value, lower := given[name], strings.ToLower(name)
		switch {
		case name == "" || len(name) > maxHeaderNameBytes ||
			strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r > '~' || r == ':' }):
			return nil, fmt.Errorf("header %.64q: a name has 1 to %d printable ASCII characters, without spaces and colons",
				name, maxHeaderNameBytes)
		case strings.HasPrefix(lower, "assent-") || strings.HasPrefix(lower, "nats-"):
			return nil, fmt.Errorf("header %q is reserved: names must not start with Assent- or Nats-", name)
		case value == nil:
			return nil, fmt.Errorf("header %q is null: use a string, or omit it", name)
		case strings.ContainsFunc(*value, func(r rune) bool { return r != '\t' && unicode.IsControl(r) }):
			return nil, fmt.Errorf("header %q has a control character in its value", name)
		}
		size += len(name) + len(*value)
		headers = append(headers, Header{name, *value})
	}
	if size > maxHeaderBytes {
		return nil, fmt.Errorf("the headers have %d bytes; at most %d are allowed", size, maxHeaderBytes)
	}
	return headers, nil
}

// describe explains a decoding error without the names of Go types.
func describe(err error) string {
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return fmt.Sprintf("invalid JSON at %.128q: %v", syntax.JSONPointer, syntax.Err)
	}
	semantic, ok := errors.AsType[*json.SemanticError](err)
	if !ok {
		return err.Error()
	}
	path := slices.Collect(semantic.JSONPointer.Tokens())
	prefix, hint := "", `; the payload must be {"messages":[{…}]}`
	if len(path) > 1 {
		prefix, hint, path = "messages["+path[1]+"]: ", "", path[2:]
	}
	field := strings.Join(path, ".")
	switch {
	case errors.Is(err, errTooMany):
		return errTooMany.Error() + "; use several operations"
	case errors.Is(err, json.ErrUnknownName):
		return fmt.Sprintf("%sunknown field %.64q%s", prefix, field, hint)
	case field == "":
		return prefix + "not a JSON object" + hint
	case strings.HasPrefix(field, "headers."):
		return fmt.Sprintf("%sfield %.64q is not a string", prefix, field)
	}
	return fmt.Sprintf("%sfield %.64q has the wrong type%s", prefix, field, hint)
}
