package payload

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// MaxUnknown is the number of unknown fields that are reported.
const MaxUnknown = 100

const maxTokenBytes = 120

// anyKey stands for a key of a map in a path, because keys are data.
var anyKey = []byte("*")

// walker compares a payload with a shape. It skips values of the wrong kind, which the decoder reports.
type walker struct {
	scanner
	skipsOp bool
	path    [][]byte // to the current value; nil stands for an element of a list
	given   []bool   // a stack with one entry for each field of each struct on the path

	unknown []string
	missing error // about the first value that would silently be zero
}

func (t *Type) walk(text []byte) *walker {
	w := &walker{text: text, skipsOp: t.skipsOp, path: make([][]byte, 0, 8), given: make([]bool, 0, 64)}
	w.value(t.root)
	return w
}

func (w *walker) value(s *shape) {
	switch c := w.peek(); {
	case c == '{' && s.kind == object:
		w.object(s)
	case c == '[' && s.kind == list:
		for w.at++; w.more(); {
			w.child(nil, s.element)
		}
	case c == 'n' && !s.nullable:
		w.reportNull(s)
		w.skip()
	default:
		w.skip()
	}
}

func (w *walker) child(name []byte, s *shape) {
	if s.kind == scalar && w.peek() != 'n' { // most values are, and there is nothing to report about them
		w.skip()
		return
	}
	w.path = append(w.path, name)
	w.value(s)
	w.path = w.path[:len(w.path)-1]
}

func (w *walker) object(s *shape) {
	base := len(w.given)
	w.given = append(w.given, make([]bool, len(s.fields))...)
	for w.at++; w.more(); {
		name := w.name()
		switch f, null := match(s.fields, name), w.peek() == 'n'; {
		case f != nil && (!null || f.shape.nullable):
			w.given[base+f.index] = true
			w.child(name, f.shape)
		case f != nil, w.skipsOp && len(w.path) == 0 && string(name) == opField:
			w.skip()
		case s.element != nil:
			w.child(anyKey, s.element)
		default:
			if !null {
				w.reportUnknown(name)
			}
			w.skip()
		}
	}
	for i, f := range s.fields {
		if f.required && !w.given[base+i] && w.missing == nil {
			w.missing = fmt.Errorf("requires %s: if the field is optional, tag it omitzero", Quote(join(append(w.path, f.name))))
		}
	}
	w.given = w.given[:base]
}

func (w *walker) reportNull(s *shape) {
	switch {
	case w.missing != nil:
	case len(w.path) == 0:
		w.missing = errors.New("cannot decode null as " + s.goType.String())
	default:
		w.missing = fmt.Errorf("cannot decode null in %s as %v", Quote(join(w.path)), s.goType)
	}
}

func (w *walker) reportUnknown(name []byte) {
	if len(w.unknown) == MaxUnknown {
		return
	}
	if path := join(append(w.path, name)); !slices.Contains(w.unknown, path) {
		w.unknown = append(w.unknown, path)
	}
}

// join returns a path such as lines[].note.
func join(path [][]byte) string {
	var text strings.Builder
	for i, name := range path {
		switch {
		case name == nil:
			text.WriteString("[]")
		case i > 0:
			text.WriteByte('.')
		}
		text.Write(name)
	}
	return text.String()
}

// Token returns the form in which the coordinator gets a path.
func Token(path string) string {
	var text []byte
	for _, c := range []byte(path[:min(len(path), maxTokenBytes)]) {
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || strings.IndexByte("_.-[]*", c) >= 0 {
			text = append(text, c)
		} else {
			text = fmt.Appendf(text, "%%%02X", c)
		}
	}
	return string(text[:min(len(text), maxTokenBytes)])
}

// Tokens returns the tokens of paths, without duplicates.
func Tokens(paths []string) []string {
	tokens := make([]string, 0, len(paths))
	for _, path := range paths {
		if token := Token(path); !slices.Contains(tokens, token) {
			tokens = append(tokens, token)
		}
	}
	return tokens
}
