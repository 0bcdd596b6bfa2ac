package yamlfile

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/text/input"
)

// Decode stores a node in the value that into points to, which consists of structs with yaml tags,
// slices and strings. Unknown and repeated keys are errors. A single value is accepted where a list
// of values is expected, and unquoted values pass through input.Value. Decode makes these corrections
// in the node itself, before any UnmarshalYAML method sees it.
func Decode(node *yaml.Node, into any) error {
	if node.Kind == yaml.DocumentNode {
		node = node.Content[0]
	}
	return DecodePart(node, "the file", into)
}

// DecodePart is like Decode for a part of a file. Errors refer to it as what.
func DecodePart(node *yaml.Node, what string, into any) error {
	if err := (checked{}).check(node, reflect.TypeOf(into), what); err != nil {
		return err
	}
	err := node.Decode(into)
	if mismatch, ok := errors.AsType[*yaml.LoadErrors](err); ok { // such as a key that one mapping has twice
		return fmt.Errorf("line %d: %s", mismatch.Errors[0].Mark.Line, mismatch.Errors[0].Message)
	}
	if err != nil { // such as a mapping that merges itself
		return fmt.Errorf("line %d: %s", node.Line, libraryError.ReplaceAllString(err.Error(), ""))
	}
	return nil
}

// checked records the visited nodes, so that aliases cause neither cycles nor repeated work.
type checked map[visit]bool

type visit struct {
	node *yaml.Node
	as   reflect.Type
}

// check reports the first place where node lacks the shape of t. Errors refer to the node as what.
func (c checked) check(node *yaml.Node, t reflect.Type, what string) error {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case node.Kind == yaml.AliasNode && node.Alias.Kind == yaml.ScalarNode:
		target := *node.Alias // a copy: other aliases may need the value in another shape
		node.Alias, node = &target, &target
	case node.Kind == yaml.AliasNode:
		node = node.Alias
	}
	if c[visit{node, t}] {
		return nil
	}
	c[visit{node, t}] = true
	switch {
	case node.ShortTag() == "!!null", t == reflect.TypeFor[yaml.Node](), t.Kind() == reflect.Interface:
		return nil
	case t.Kind() == reflect.Struct:
		return c.mapping(node, t, what)
	case t.Kind() == reflect.Slice:
		return c.list(node, t.Elem(), what)
	case isBraced(node):
		return unquotedBraces(node)
	case node.Kind == yaml.MappingNode && len(node.Content) == 2 && node.Content[1].Kind == yaml.ScalarNode:
		return fmt.Errorf("line %d: %s must be one plain value: remove the space after the colon in it, or put it in quotes", node.Line, what)
	case node.Kind != yaml.ScalarNode:
		return fmt.Errorf("line %d: %s must be one plain value", node.Line, what)
	case node.Style == 0:
		node.Value = input.Value(node.Value)
	}
	return nil
}

func (c checked) list(node *yaml.Node, item reflect.Type, what string) error {
	if node.Kind == yaml.ScalarNode && item.Kind() == reflect.String {
		only := *node
		*node = yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle, Line: only.Line, Column: only.Column, Content: []*yaml.Node{&only}}
		node.LineComment, only.LineComment = only.LineComment, ""
	}
	if node.Kind != yaml.SequenceNode {
		return fmt.Errorf(`line %d: %s must be a list: begin each entry with "- "`, node.Line, what)
	}
	for _, entry := range node.Content {
		if err := c.check(entry, item, "an entry of "+what); err != nil {
			return err
		}
	}
	return nil
}

func (c checked) mapping(node *yaml.Node, t reflect.Type, what string) error {
	fields := map[string]reflect.Type{}
	for i := range t.NumField() {
		if name, _, _ := strings.Cut(t.Field(i).Tag.Get("yaml"), ","); name != "" && name != "-" {
			fields[name] = t.Field(i).Type
		}
	}
	keys := slices.Sorted(maps.Keys(fields))
	if node.Kind != yaml.MappingNode {
		return fmt.Errorf(`line %d: %s must consist of "key: value" lines, with a space after the colon; the keys are %s`,
			node.Line, what, strings.Join(keys, ", "))
	}
	lines := map[string]int{}
	for pair := range slices.Chunk(node.Content, 2) {
		key, value := pair[0], pair[1]
		key.Value = input.Value(key.Value)
		field, name := fields[key.Value], fmt.Sprintf("%q", key.Value)
		switch {
		case lines[key.Value] != 0:
			return repeatedKey(key, "set", lines[key.Value])
		case isMerge(key) && value.Kind == yaml.SequenceNode:
			field, name = reflect.SliceOf(t), what
		case isMerge(key):
			field, name = t, what
		case field == nil && lacksValue(node, value) && strings.Contains(key.Value, ":"):
			return fmt.Errorf("line %d: %.60q in %s needs a space after its colon, or quotes if it is part of a value", key.Line, key.Value, what)
		case field == nil && isBraced(node):
			return unquotedBraces(node)
		case field == nil && lacksValue(node, value) && len(lines) > 0:
			return fmt.Errorf("line %d: the comma before %.60q ends a value in %s: put the whole value in quotes, or remove the comma",
				key.Line, key.Value, what)
		case field == nil:
			return fmt.Errorf("line %d: unknown key %.60q in %s; did you mean %q? The keys are %s",
				key.Line, key.Value, what, input.Nearest(strings.ToLower(key.Value), keys), strings.Join(keys, ", "))
		}
		lines[key.Value] = key.Line
		if err := c.check(value, field, name); err != nil {
			return err
		}
	}
	return nil
}
