package declare

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/assent-tx/assent/internal/core/lock"
)

// Type is the type of a parameter.
type Type struct {
	Name     string // integer, number, string, uuid, boolean or json
	List     bool
	Optional bool // a payload may omit it
}

// ParseType parses a type such as "integer", "uuid[]" or "string?".
func ParseType(text string) (t Type, ok bool) {
	text, t.Optional = strings.CutSuffix(text, "?")
	t.Name, t.List = strings.CutSuffix(text, "[]")
	return t, slices.Contains([]string{"integer", "number", "string", "uuid", "boolean", "json"}, t.Name)
}

func (t Type) String() string {
	text := t.Name
	if t.List {
		text += "[]"
	}
	if t.Optional {
		text += "?"
	}
	return text
}

// Omits reports whether the parameter is optional, and a payload's member for it is absent (nil) or null.
func (t Type) Omits(member []byte) bool {
	return t.Optional && (member == nil || string(member) == "null")
}

// Canonical checks a JSON value against the type, and returns it in the form that a database should get: an
// integer or a number as a JSON number, and a UUID in lower case with hyphens. Other values are unchanged.
func (t Type) Canonical(value []byte) (json.RawMessage, error) {
	elements, err := t.elements(value)
	if err != nil {
		return nil, err
	}
	for i, element := range elements {
		text, err := t.check(element)
		switch {
		case err != nil:
			return nil, t.inElement(i, err)
		case t.Name == "integer", t.Name == "number":
			d, _ := parseDecimal(text) // check has accepted it
			elements[i] = json.RawMessage(d.String())
		case t.Name == "uuid":
			elements[i] = json.RawMessage(`"` + canonicalUUID(text) + `"`)
		}
	}
	if t.List {
		return json.Marshal(elements)
	}
	return elements[0], nil
}

// elements returns the elements of a list, or the value itself if the type is not a list.
func (t Type) elements(value []byte) (list []json.RawMessage, err error) {
	if !t.List {
		return []json.RawMessage{value}, nil
	}
	if len(value) == 0 || value[0] != '[' || json.Unmarshal(value, &list) != nil {
		return nil, fmt.Errorf("is not a list of type %s", t)
	}
	return list, nil
}

func (t Type) inElement(i int, err error) error {
	if t.List {
		return fmt.Errorf("has an element [%d] that %w", i, err)
	}
	return err
}

var errNull = errors.New("is null")

// check rejects a single value that does not have the type. It returns the value's text, without quotes.
func (t Type) check(value []byte) (string, error) {
	text, quoted := unquote(value)
	ok := true
	switch {
	case len(value) == 0 || string(value) == "null":
		return "", errNull
	case t.Name == "integer", t.Name == "number":
		var d decimal
		d, ok = parseDecimal(text)
		ok = ok && (t.Name == "number" || d.exponent >= 0)
	case t.Name == "string":
		ok = quoted
	case t.Name == "uuid":
		ok = quoted && canonicalUUID(text) != ""
	case t.Name == "boolean":
		ok = !quoted && (text == "true" || text == "false")
	}
	if !ok {
		return "", fmt.Errorf("is not of type %s", t.Name)
	}
	return text, nil
}

func unquote(value []byte) (text string, quoted bool) {
	switch {
	case len(value) < 2 || value[0] != '"':
		return string(value), false
	case bytes.IndexByte(value, '\\') < 0:
		return string(value[1 : len(value)-1]), true
	}
	return text, json.Unmarshal(value, &text) == nil
}

// spellings are the distinct forms in which a value is locked. Two values that a database may treat as equal
// have one in common.
type spellings = []string

// spell returns the spellings of a value that check has accepted. text is what check returned.
func (t Type) spell(value []byte, text string) spellings {
	var list spellings
	switch t.Name {
	case "integer":
		d, _ := parseDecimal(text)
		list = spellings{d.String()}
	case "number":
		d, _ := parseDecimal(text)
		list = spellings{d.String(), d.rounded()}
	case "string":
		list = spellings{fold(text, uca), fold(text, general), fold(text, swedish)}
		list = append(list, withoutLeadingVowels(list[0]))
	case "uuid":
		list = spellings{canonicalUUID(text)}
	case "json":
		list = spellings{foldJSON(value)}
		list = append(list, withoutLeadingVowels(list[0]))
	}
	list = append(list, text)
	for i := range list {
		if len(list[i]) > lock.MaxKeyBytes { // hashed here, so that a template does not copy it for each of its keys
			list[i] = asSegment(list[i])
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// decimal is the number digits × 10^exponent. digits has no leading or trailing zero, and is empty for 0.
type decimal struct {
	negative bool
	digits   string
	exponent int
}

// parseDecimal accepts what JSON and SQL accept as a decimal number, with blanks around it.
func parseDecimal(text string) (d decimal, ok bool) {
	text = strings.Trim(text, " ")
	text, d.negative = strings.CutPrefix(text, "-")
	if !d.negative {
		text = strings.TrimPrefix(text, "+")
	}
	if at := strings.IndexAny(text, "eE"); at >= 0 {
		exponent, err := strconv.ParseInt(text[at+1:], 10, 16)
		if err != nil {
			return d, false
		}
		text, d.exponent = text[:at], int(exponent)
	}
	whole, fraction, _ := strings.Cut(text, ".")
	all := whole + fraction
	if all == "" || strings.ContainsFunc(all, func(r rune) bool { return r < '0' || r > '9' }) {
		return d, false
	}
	d.digits = strings.TrimRight(all, "0")
	d.exponent += len(all) - len(d.digits) - len(fraction)
	d.digits = strings.TrimLeft(d.digits, "0")
	if d.digits == "" {
		return decimal{}, true
	}
	return d, true
}

// String returns the number as JSON, without an exponent unless it would be very long.
func (d decimal) String() string {
	const maxZeros = 80
	sign := ""
	if d.negative {
		sign = "-"
	}
	switch whole := len(d.digits) + d.exponent; {
	case d.digits == "":
		return "0"
	case d.exponent > maxZeros || whole < -maxZeros:
		return sign + d.digits + "e" + strconv.Itoa(d.exponent)
	case d.exponent >= 0:
		return sign + d.digits + strings.Repeat("0", d.exponent)
	case whole > 0:
		return sign + d.digits[:whole] + "." + d.digits[whole:]
	default:
		return sign + "0." + strings.Repeat("0", -whole) + d.digits
	}
}

// rounded returns the number as a single-precision column stores it. Numbers that are equal in double precision
// are equal in this form too.
func (d decimal) rounded() string {
	f, _ := strconv.ParseFloat(d.String(), 64) // out of range gives an infinity, which is a usable key
	if single := float32(f); single != 0 {
		return strconv.FormatFloat(float64(single), 'f', -1, 32)
	}
	return "0"
}

// canonicalUUID returns a UUID in lower case with the usual hyphens, or "" if text is not one.
func canonicalUUID(text string) string {
	text = strings.TrimPrefix(strings.ToLower(text), "urn:uuid:")
	if strings.HasPrefix(text, "{") && strings.HasSuffix(text, "}") {
		text = text[1 : len(text)-1]
	}
	h := strings.ReplaceAll(text, "-", "")
	if len(h) != 32 || strings.Trim(h, "0123456789abcdef") != "" {
		return ""
	}
	return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}

// foldJSON returns one text for all JSON values that differ only in the order of members, or in numbers and
// strings that may be equal.
func foldJSON(value []byte) string {
	decoder := json.NewDecoder(bytes.NewReader(value))
	decoder.UseNumber()
	var v any
	_ = decoder.Decode(&v) // the payload has been parsed before
	var b strings.Builder
	writeFolded(&b, v)
	return b.String()
}

func writeFolded(b *strings.Builder, v any) {
	switch v := v.(type) {
	case string:
		b.WriteString(fold(v, uca))
	case json.Number:
		d, _ := parseDecimal(v.String()) // an exponent that is out of range gives 0, which is a usable key
		b.WriteString(d.rounded())
	case []any:
		for _, element := range v {
			writeFolded(b, element)
			b.WriteByte(',')
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			b.WriteString(name + ":")
			writeFolded(b, v[name])
			b.WriteByte(',')
		}
	default:
		fmt.Fprint(b, v)
	}
}
