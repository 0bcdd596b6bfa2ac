package payload

import (
	"bytes"
	"encoding/json/jsontext"
	"iter"
)

// scanner skims JSON that has been validated. On other text its results are meaningless, but it ends and does not panic.
type scanner struct {
	text []byte
	at   int
}

// peek skips white space and separators, and returns the first byte of the next token, or 0 at the end.
func (s *scanner) peek() byte {
	for ; s.at < len(s.text); s.at++ {
		if c := s.text[s.at]; c > ' ' && c != ',' && c != ':' {
			return c
		}
	}
	return 0
}

// more reports whether the current object or list has another member. If not, it moves past the closing bracket.
func (s *scanner) more() bool {
	c := s.peek()
	if c == '}' || c == ']' {
		s.at++
		return false
	}
	return c != 0
}

// name reads the name of a member. The result is never nil.
func (s *scanner) name() []byte {
	start := s.at
	escaped := s.skipString()
	if quoted := s.text[start:s.at]; !escaped && len(quoted) >= len(`""`) {
		return quoted[1 : len(quoted)-1]
	}
	name, _ := jsontext.AppendUnquote([]byte{}, s.text[start:s.at]) // it replaces invalid UTF-8, as the decoder does
	return name
}

func (s *scanner) skipString() (escaped bool) {
	text := s.text
	for i := s.at + 1; i < len(text); i++ {
		switch text[i] {
		case '"':
			s.at = i + 1
			return escaped
		case '\\':
			escaped = true
			i++
		}
	}
	s.at = len(text)
	return escaped
}

// skip moves past the next value.
func (s *scanner) skip() {
	for depth := 0; ; {
		switch s.peek() {
		case 0:
			return
		case '"':
			s.skipString()
		case '{', '[':
			s.at++
			depth++
		case '}', ']':
			s.at++
			depth--
		default:
			for s.at++; s.at < len(s.text) && !endsLiteral(s.text[s.at]); {
				s.at++
			}
		}
		if depth <= 0 {
			return
		}
	}
}

func endsLiteral(c byte) bool { return c <= ' ' || c == ',' || c == '}' || c == ']' }

func isNull(text []byte) bool { return (&scanner{text: text}).peek() == 'n' }

// members yields the names and values of an object. Any other value has none.
func members(text []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		s := scanner{text: text}
		if s.peek() != '{' {
			return
		}
		for s.at++; s.more(); {
			name := s.name()
			s.peek()
			start := s.at
			s.skip()
			if !yield(name, text[start:s.at]) {
				return
			}
		}
	}
}

// withoutMember returns a copy of an object that lacks one member. It returns any other value as it is.
func withoutMember(text []byte, removed string) []byte {
	if (&scanner{text: text}).peek() != '{' {
		return text
	}
	rest := append(make([]byte, 0, len(text)), '{')
	for name, value := range members(text) {
		if string(name) != removed {
			rest, _ = jsontext.AppendQuote(rest, name) // it replaces invalid UTF-8, as the decoder does
			rest = append(append(append(rest, ':'), value...), ',')
		}
	}
	return append(bytes.TrimSuffix(rest, []byte(",")), '}')
}
