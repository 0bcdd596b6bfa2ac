package declare

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"strings"
	"sync"
	"unicode"
)

// opField is the member of a payload that names its operation.
const opField = "op"

// Payload has the top-level members of a JSON object, by name.
type Payload map[string]json.RawMessage

var decoders = sync.Pool{New: func() any { return new(jsontext.Decoder) }}

// Fields splits a payload into its top-level members, whose values alias it. A payload that is not a JSON object
// has none. The error reports names that differ at most in letter case: Go's decoder, among others, would give
// the service another value than the one that was locked. The members are returned even then.
func Fields(payload []byte) (Payload, error) {
	d := decoders.Get().(*jsontext.Decoder) //nolint:forcetypeassert // the pool holds nothing else
	defer decoders.Put(d)
	d.Reset(bytes.NewBuffer(payload), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	defer d.Reset(&bytes.Buffer{})
	if token, err := d.ReadToken(); err != nil || token.Kind() != '{' {
		return nil, nil //nolint:nilnil // any other payload has no members
	}
	members, folded := Payload{}, map[string]bool{}
	var repeated error
	for d.PeekKind() == '"' {
		token, err := d.ReadToken()
		if err != nil {
			return nil, err
		}
		name := token.String()
		value, err := d.ReadValue()
		if err != nil {
			return nil, err
		}
		end := int(d.InputOffset())
		members[name] = payload[end-len(value) : end]
		if folded[foldName(name)] {
			repeated = fmt.Errorf("has the name %.80q more than once, ignoring letter case", name)
		}
		folded[foldName(name)] = true
	}
	return members, repeated
}

// Op returns the operation that the payload names. named is false if it has no "op".
func (p Payload) Op() (op string, named bool) {
	value, named := p[opField]
	if op, quoted := unquote(value); quoted {
		return op, true
	}
	return "", named
}

// foldName returns one name for all that are equal under Unicode's simple case folding.
func foldName(name string) string {
	return strings.Map(func(r rune) rune { return unicode.ToLower(unicode.ToUpper(r)) }, name)
}
