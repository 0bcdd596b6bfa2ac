package declare

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Bounded is a type whose values are limited. The limits of a list apply to each element. They do not affect locks,
// so they are not part of a registration: the service enforces them.
type Bounded struct {
	Type
	min, max         *decimal
	scale, maxLength *int
}

// Limit sets the bound with the given name: min, max, scale or max_length.
func (b *Bounded) Limit(name, text string) (err error) {
	text = strings.ReplaceAll(text, "_", "")
	switch numeric := b.Name == "integer" || b.Name == "number"; {
	case name == "min" && numeric:
		b.min, err = decimalBound(text)
	case name == "max" && numeric:
		b.max, err = decimalBound(text)
	case name == "scale" && b.Name == "number":
		b.scale, err = countBound(text)
	case name == "max_length" && b.Name == "string":
		b.maxLength, err = countBound(text)
	default:
		err = fmt.Errorf(
			"does not apply to the type %s: use min and max for integer and number, scale for number, and max_length for string", b.Name)
	}
	switch {
	case err != nil:
		return fmt.Errorf("%s %w", name, err)
	case b.min != nil && b.max != nil && b.min.compare(*b.max) > 0:
		return fmt.Errorf("min is %s, which is above max, %s", b.min, b.max)
	}
	return nil
}

func decimalBound(text string) (*decimal, error) {
	if d, ok := parseDecimal(text); ok {
		return &d, nil
	}
	return nil, errors.New("must be a decimal number")
}

func countBound(text string) (*int, error) {
	if n, err := strconv.Atoi(text); err == nil && n >= 0 {
		return &n, nil
	}
	return nil, errors.New("must be an integer, 0 or more")
}

// Admit reports why a value that Canonical has returned is out of bounds. The error omits the value, since a refusal
// is visible to users who may not read payloads.
func (b *Bounded) Admit(value []byte) error {
	if *b == (Bounded{Type: b.Type}) {
		return nil
	}
	elements, err := b.elements(value)
	for i, element := range elements {
		if err := b.admitElement(element); err != nil {
			return b.inElement(i, err)
		}
	}
	return err
}

func (b *Bounded) admitElement(value []byte) error {
	text, _ := unquote(value)
	if b.maxLength != nil {
		if utf8.RuneCountInString(text) > *b.maxLength {
			return fmt.Errorf("must have at most %d characters", *b.maxLength)
		}
		return nil
	}
	switch d, ok := parseDecimal(text); {
	case !ok:
		return errors.New("has an exponent that is out of range")
	case b.min != nil && d.compare(*b.min) < 0:
		return fmt.Errorf("must be at least %s", b.min)
	case b.max != nil && d.compare(*b.max) > 0:
		return fmt.Errorf("must be at most %s", b.max)
	case b.scale != nil && -d.exponent > *b.scale:
		return fmt.Errorf("must have at most %d decimal places", *b.scale)
	}
	return nil
}

func (d decimal) compare(o decimal) int {
	magnitude := cmp.Or(cmp.Compare(len(d.digits)+d.exponent, len(o.digits)+o.exponent), cmp.Compare(d.digits, o.digits))
	return cmp.Or(cmp.Compare(d.sign(), o.sign()), d.sign()*magnitude)
}

func (d decimal) sign() int {
	switch {
	case d.digits == "":
		return 0
	case d.negative:
		return -1
	}
	return 1
}
