package yamlfile

import (
	"encoding/json"
	"fmt"
	"slices"

	"go.yaml.in/yaml/v4"
)

// Entry is a key of a mapping and its value. Neither is an alias.
type Entry struct{ Key, Value *yaml.Node }

// Resolve returns the node that an alias refers to, and any other node unchanged.
func Resolve(node *yaml.Node) *yaml.Node {
	if node.Kind == yaml.AliasNode {
		return node.Alias
	}
	return node
}

// IsNull reports whether a value is absent, empty or null.
func IsNull(node *yaml.Node) bool { return node.ShortTag() == "!!null" }

// Entries returns the entries of a mapping whose keys the user chooses, including those that it merges with "<<".
// A null value has none. Errors refer to the mapping as what.
func Entries(node *yaml.Node, what string) ([]Entry, error) {
	var entries []Entry
	taken, visited := map[string]bool{}, map[*yaml.Node]bool{}
	// A mapping's own entries take precedence over merged ones, and earlier merges over later ones.
	for pending := []*yaml.Node{node}; len(pending) > 0; {
		line, mapping := pending[0].Line, Resolve(pending[0])
		pending = pending[1:]
		if IsNull(mapping) || visited[mapping] {
			continue
		}
		if mapping.Kind != yaml.MappingNode {
			return nil, fmt.Errorf(`line %d: %s must consist of "name: value" entries`, line, what)
		}
		visited[mapping] = true
		lines := map[string]int{}
		for pair := range slices.Chunk(mapping.Content, 2) {
			key, value := Resolve(pair[0]), Resolve(pair[1])
			switch {
			case key.Kind != yaml.ScalarNode:
				return nil, unquotedBraces(key)
			case lines[key.Value] != 0:
				return nil, repeatedKey(key, "declared", lines[key.Value])
			case isMerge(key) && value.Kind == yaml.SequenceNode:
				pending = slices.Concat(value.Content, pending)
			case isMerge(key):
				pending = slices.Concat(pair[1:], pending)
			case !taken[key.Value]:
				entries, taken[key.Value] = append(entries, Entry{key, value}), true
			}
			lines[key.Value] = key.Line
		}
	}
	return entries, nil
}

func isMerge(key *yaml.Node) bool { return key.ShortTag() == "!!merge" }

func repeatedKey(key *yaml.Node, verb string, earlier int) error {
	if isMerge(key) {
		return fmt.Errorf(`line %d: "<<" is already used in line %d: merge several mappings with "<<: [*a, *b]"`, key.Line, earlier)
	}
	return fmt.Errorf("line %d: %.64q is already %s in line %d", key.Line, key.Value, verb, earlier)
}

// isBraced reports whether a node is a word in braces, such as {id}, which YAML reads as a key without a value.
func isBraced(node *yaml.Node) bool {
	return node.Kind == yaml.MappingNode && len(node.Content) == 2 && lacksValue(node, node.Content[1])
}

func lacksValue(mapping, value *yaml.Node) bool {
	return mapping.Style&yaml.FlowStyle != 0 && IsNull(value) && value.Value == ""
}

func unquotedBraces(node *yaml.Node) error {
	return fmt.Errorf("line %d: YAML reads a value that begins with { as a mapping: put the value in quotes", node.Line)
}

// Limits on what JSON expands, since aliases can multiply a small file or refer to themselves.
const (
	maxJSONBytes = 4 << 20
	maxJSONDepth = 100
)

// JSON converts a value to JSON. Numbers keep their digits, and dates stay text.
func JSON(node *yaml.Node) (json.RawMessage, error) {
	budget := maxJSONBytes
	value, err := jsonValue(node, 0, &budget)
	if err != nil {
		return nil, err
	}
	return json.Marshal(value)
}

func jsonValue(node *yaml.Node, depth int, budget *int) (value any, err error) {
	node = Resolve(node)
	*budget -= 8 + len(node.Value)
	if *budget < 0 || depth > maxJSONDepth {
		return nil, fmt.Errorf("line %d: the value is too large or too deeply nested", node.Line)
	}
	switch tag := node.ShortTag(); {
	case node.Kind == yaml.SequenceNode:
		list := make([]any, len(node.Content))
		for i := 0; i < len(list) && err == nil; i++ {
			list[i], err = jsonValue(node.Content[i], depth+1, budget)
		}
		return list, err
	case node.Kind == yaml.MappingNode:
		object := map[string]any{}
		entries, err := Entries(node, "a merged value")
		for i := 0; i < len(entries) && err == nil; i++ {
			*budget -= len(entries[i].Key.Value)
			object[entries[i].Key.Value], err = jsonValue(entries[i].Value, depth+1, budget)
		}
		return object, err
	case tag == "!!null", tag == "!!bool":
		err = node.Decode(&value)
		return value, err
	case (tag == "!!int" || tag == "!!float") && json.Valid([]byte(node.Value)):
		return json.Number(node.Value), nil
	}
	return node.Value, nil
}
