package yamlfile

import (
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

const (
	breaks     = "\r\n\u0085\u2028\u2029"
	whitespace = " \t" + breaks
)

var (
	lineBreak = regexp.MustCompile("\r\n|[" + breaks + "]")
	// properties matches the anchor and the tag before a value, and the comments after them.
	properties = regexp.MustCompile(`^(?:[&!]\S*(?:\s|#[^\r\n]*)*)*`)
	escape     = regexp.MustCompile(`^\\(?s:x..|u.{4}|U.{8}|.)`)
)

// Source is the text of a parsed file. It shows where a value differs from what its author sees.
type Source struct {
	text   string
	starts []int // the offset of each line
}

// NewSource returns the Source of a text that Parse has accepted.
func NewSource(text []byte) *Source {
	s := &Source{text: strings.TrimPrefix(string(text), "\ufeff"), starts: []int{0}}
	for _, at := range lineBreak.FindAllStringIndex(s.text, -1) {
		s.starts = append(s.starts, at[1])
	}
	return s
}

// ChangeKind is a way in which YAML changes text.
type ChangeKind int

// The kinds of change.
const (
	Fold         ChangeKind = iota // a line break has become a space
	Escape                         // a backslash sequence has become one character
	Comment                        // a comment has ended an unquoted value, in its last line
	CommentBelow                   // the same, in a line of its own
)

// Change is a place at which a value differs from its source.
type Change struct {
	Kind   ChangeKind
	Line   int
	Offset int    // in the value
	Text   string // the escape or the comment, as written
}

// Changes lists the changes of a scalar in order. Decode must not have corrected the node.
func (s *Source) Changes(node *yaml.Node) (changes []Change) {
	if node.Kind != yaml.ScalarNode || node.Style&yaml.LiteralStyle != 0 || node.Value == "" {
		return nil
	}
	source, value := s.from(node), node.Value
	add := func(kind ChangeKind, text string) {
		line, _ := slices.BinarySearch(s.starts, len(s.text)-len(source)+1)
		changes = append(changes, Change{kind, line, len(node.Value) - len(value), text})
	}
	// Both texts have the same characters in the same order, apart from white space and escapes.
	for value != "" && source != "" {
		_, inSource := utf8.DecodeRuneInString(source)
		_, inValue := utf8.DecodeRuneInString(value)
		switch gap := leadingSpace(source); {
		case strings.ContainsAny(gap, breaks):
			inSource, inValue = len(gap), len(leadingSpace(value))
			if node.Style&yaml.DoubleQuotedStyle != 0 { // further white space may come from escapes
				inValue = min(inValue, max(len(lineBreak.FindAllString(gap, -1))-1, 1))
			}
			if len(value) < len(node.Value) && !strings.Contains(value[:inValue], "\n") {
				add(Fold, "")
			}
		case gap != "":
			inSource, inValue = len(gap), min(len(gap), len(value))
		case node.Style&yaml.SingleQuotedStyle != 0 && strings.HasPrefix(source, "''"):
			inSource = 2
		case node.Style&yaml.DoubleQuotedStyle == 0 || source[0] != '\\':
		case strings.IndexAny(source[1:], breaks) == 0: // the author has joined the lines
			gap = leadingSpace(source[1:])
			inSource, inValue = 1+len(gap), min(len(lineBreak.FindAllString(gap, -1))-1, len(value))
		default:
			text := escape.FindString(source)
			add(Escape, text)
			inSource = len(text)
		}
		source, value = source[inSource:], value[inValue:]
	}
	if gap := leadingSpace(source); node.Style&^yaml.TaggedStyle == 0 && strings.HasPrefix(source[len(gap):], "#") {
		kind := Comment
		if strings.ContainsAny(gap, breaks) {
			kind = CommentBelow
		}
		source = source[len(gap):]
		add(kind, firstLine(source))
	}
	return changes
}

// from returns the text from the contents of a scalar on.
func (s *Source) from(node *yaml.Node) string {
	text := s.text[s.starts[node.Line-1]:]
	for range node.Column - 1 {
		_, size := utf8.DecodeRuneInString(text)
		text = text[size:]
	}
	text = text[len(properties.FindString(text)):]
	switch {
	case node.Style&yaml.FoldedStyle != 0:
		return text[len(firstLine(text)):]
	case node.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) != 0 && text != "":
		return text[1:]
	}
	return text
}

func leadingSpace(text string) string {
	return text[:len(text)-len(strings.TrimLeft(text, whitespace))]
}

func firstLine(text string) string {
	if end := strings.IndexAny(text, breaks); end >= 0 {
		return text[:end]
	}
	return text
}
