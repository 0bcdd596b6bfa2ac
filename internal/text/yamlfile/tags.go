package yamlfile

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// YAML reads a word that begins with ! as a tag, which the parser then ignores. So "!= frozen" is the value "frozen".

// TagProblem describes such a tag without quoting it, because it may be part of a password.
const TagProblem = "YAML reads a word that begins with ! as a tag, and leaves it out of the value"

const maxTagWarnings = 20

var (
	standardTags = []string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!map", "!!seq", "!!merge", "!!timestamp", "!!binary"}
	// loneTag matches the tag "!", of which a node keeps no trace.
	loneTag = regexp.MustCompile(`^(?:&\S+\s+)?!\s`)
)

// UnknownTags returns the nodes of a document that have a tag without any effect, in the order of the text.
func (s *Source) UnknownTags(doc *yaml.Node) (tagged []*yaml.Node) {
	line, column, offset := 0, 0, 0 // of the previous node, so that a long line is scanned once
	var visit func(*yaml.Node)
	visit = func(node *yaml.Node) {
		if node.Line < 1 || node.Line > len(s.starts) {
			return
		}
		if node.Line != line || node.Column < column {
			line, column, offset = node.Line, 1, s.starts[node.Line-1]
		}
		for ; column < node.Column; column++ {
			_, size := utf8.DecodeRuneInString(s.text[offset:])
			offset += size
		}
		if node.Style&yaml.TaggedStyle != 0 && !slices.Contains(standardTags, node.Tag) || loneTag.MatchString(s.text[offset:]) {
			tagged = append(tagged, node)
		}
		for _, child := range node.Content {
			visit(child)
		}
	}
	for _, top := range doc.Content {
		visit(top)
	}
	return tagged
}

// Reachable returns the nodes of which a value consists, including those behind aliases.
func Reachable(root *yaml.Node) map[*yaml.Node]bool {
	seen := map[*yaml.Node]bool{}
	for pending := []*yaml.Node{root}; len(pending) > 0; {
		node := Resolve(pending[0])
		if pending = pending[1:]; !seen[node] {
			seen[node], pending = true, append(pending, node.Content...)
		}
	}
	return seen
}

// TagWarnings returns a warning for each line with an unknown tag. A text that Parse rejects has none.
func TagWarnings(text []byte) (warnings []string) {
	if !bytes.ContainsRune(text, '!') {
		return nil
	}
	doc, _ := Parse(text) // the caller reports the error
	if doc == nil {
		return nil
	}
	for _, node := range NewSource(text).UnknownTags(doc) {
		warning := fmt.Sprintf("line %d: %s: put the value in quotes, or remove the tag", node.Line, TagProblem)
		if len(warnings) < maxTagWarnings && !slices.Contains(warnings, warning) {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}
