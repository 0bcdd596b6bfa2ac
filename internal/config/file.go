package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/internal/text/yamlfile"
)

// maxFileBytes limits the size of a configuration file.
const maxFileBytes = 1 << 20

// Here is the prefix of a path that is relative to the directory of the configuration file.
const Here = "$CONFIG_DIR"

// file is a configuration file. It implements kong.Resolver to supply flag values.
type file struct {
	path   string
	values map[string]setting
	agents *yaml.Node // the "agents" section; nil if absent
}

type setting struct {
	text string
	line int
}

// readFile reads a YAML file whose keys must all be names of flags.
func readFile(path string, flags []*kong.Flag) (*file, error) {
	f, err := parseFile(path)
	if err != nil {
		return nil, err
	}
	var known []string
	for _, flag := range flags {
		if flag.Name != "help" && flag.Name != "help-all" && flag.Name != "config" {
			known = append(known, flag.Name)
		}
	}
	for name, v := range f.values {
		if !slices.Contains(known, name) {
			normalized, advice := strings.ToLower(strings.ReplaceAll(name, "_", "-")), "check whether it is misspelled or was removed"
			if nearest := input.Nearest(normalized, known); input.Edits(normalized, nearest) <= max(2, len(nearest)/3) {
				advice = fmt.Sprintf("did you mean %q?", nearest)
			}
			return nil, fmt.Errorf("%s:%d: %q is not a setting; %s (assent serve --help-all lists them)", path, v.line, name, advice)
		}
	}
	return f, nil
}

// parseFile reads a YAML file, and expands Here in its values.
func parseFile(path string) (*file, error) {
	text, err := input.ReadFile(path, maxFileBytes)
	if err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	values, section, err := settings(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	dir, err := filepath.Abs(filepath.Dir(path))
	if err != nil {
		return nil, fmt.Errorf("--config: %w", err)
	}
	for name, v := range values {
		values[name] = setting{expandHere(v.text, dir), v.line}
	}
	if section != nil {
		expandHereBelow(section, dir)
	}
	return &file{path: path, values: values, agents: section}, nil
}

// herePath matches Here at the start of a path. The path may be part of a value, as in a credential or a DSN.
var herePath = regexp.MustCompile(`(^|=\s*["']?)\$(?:CONFIG_DIR|\{CONFIG_DIR\})(/|$)`)

// expandHere replaces Here with dir in every path in text.
func expandHere(text, dir string) string {
	return herePath.ReplaceAllString(text, "${1}"+strings.ReplaceAll(dir, "$", "$$")+"${2}")
}

func expandHereBelow(node *yaml.Node, dir string) {
	node.Value = expandHere(node.Value, dir)
	for _, child := range node.Content {
		expandHereBelow(child, dir)
	}
}

// settings parses a flat YAML mapping of scalars, in which a list represents a repeated flag. Only the
// "agents" section is nested, and it is returned unparsed.
func settings(text []byte) (map[string]setting, *yaml.Node, error) {
	doc, err := yamlfile.Parse(text)
	if doc == nil {
		return nil, nil, err
	}
	top := doc.Content[0]
	if top.Kind == yaml.ScalarNode && top.Tag == "!!null" {
		return nil, nil, nil
	}
	if top.Kind != yaml.MappingNode {
		return nil, nil, errors.New(cmp.Or(yamlfile.OddLine(text),
			fmt.Sprintf("line %d: write one setting per line, such as \"data: /var/lib/assent\"", top.Line)))
	}
	values, lines := map[string]setting{}, strings.Split(string(text), "\n")
	var section *yaml.Node
	for i := 0; i+1 < len(top.Content); i += 2 {
		name, node := top.Content[i], top.Content[i+1]
		if earlier, duplicate := values[name.Value]; duplicate {
			return nil, nil, fmt.Errorf("line %d: %q is already set in line %d", name.Line, name.Value, earlier.line)
		}
		if name.Value == "agents" && section == nil {
			section = node
			continue
		}
		text, err := scalar(top, name.Value, node)
		if err != nil {
			return nil, nil, err
		}
		if folded(lines, node) {
			return nil, nil, fmt.Errorf("line %d: the value of %q continues on the next line: a colon or a space may be missing there",
				node.Line, name.Value)
		}
		values[name.Value] = setting{text: text, line: name.Line}
	}
	return values, section, nil
}

// folded reports whether YAML joined several lines into one unquoted value that is not a comma-separated list.
func folded(lines []string, node *yaml.Node) bool {
	return node.Kind == yaml.ScalarNode && node.Style == 0 && !strings.Contains(node.Value, ",") &&
		node.Line <= len(lines) && !strings.Contains(lines[node.Line-1], node.Value)
}

// scalar returns the value of a setting in a mapping, and joins a list with commas.
func scalar(mapping *yaml.Node, name string, node *yaml.Node) (string, error) {
	switch {
	case mapping.Style&yaml.FlowStyle != 0 && node.Tag == "!!null" && node.Value == "":
		// Within braces, a comma ends an unquoted value. So the name may be the rest of a password.
		return "", fmt.Errorf("line %d: a setting has no value: if a value contains a comma, put that value in quotes", node.Line)
	case node.Kind == yaml.ScalarNode && node.Tag == "!!null":
		return "", fmt.Errorf("line %d: %q has no value", node.Line, name)
	case node.Kind == yaml.ScalarNode:
		return node.Value, nil
	case node.Kind == yaml.SequenceNode:
		var parts []string
		for _, n := range node.Content {
			if n.Kind != yaml.ScalarNode {
				return "", fmt.Errorf("line %d: %q must contain only plain values", n.Line, name)
			}
			parts = append(parts, n.Value)
		}
		return strings.Join(parts, ","), nil
	}
	return "", fmt.Errorf("line %d: %q must be one plain value", node.Line, name)
}

// Validate implements kong.Resolver. readFile has already checked the names.
func (f *file) Validate(*kong.Application) error { return nil }

// Resolve returns the file's value for a flag, unless the environment sets one. It parses the value once
// here, so that an error can name the file and line.
func (f *file) Resolve(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
	v, ok := f.values[flag.Name]
	if !ok {
		return nil, nil //nolint:nilnil // kong's convention for "no value"
	}
	for _, name := range flag.Envs {
		if _, set := os.LookupEnv(name); set {
			return nil, nil //nolint:nilnil // as above
		}
	}
	if input.Blank(v.text) && !slices.Contains(blankDisables, flag.Name) {
		return nil, nil //nolint:nilnil // a blank value counts as unset
	}
	scratch := reflect.New(flag.Target.Type()).Elem()
	if err := flag.Parse(kong.Scan().PushTyped(v.text, kong.FlagValueToken), scratch); err != nil {
		return nil, fmt.Errorf("%s:%d: %w", f.path, v.line, err)
	}
	return v.text, nil
}

// refuseBlank rejects a blank flag for a setting that the file also has. A flag that a script left blank by
// accident would otherwise override the file.
func (f *file) refuseBlank(ctx *kong.Context) error {
	for _, name := range blankFlags(ctx) {
		if v, ok := f.values[name]; ok && !input.Blank(v.text) {
			return fmt.Errorf("--%s is blank, but %s:%d sets it: remove either the flag or that line", name, f.path, v.line)
		}
	}
	return nil
}

// blankFlags returns the names of the command-line flags whose values are empty.
func blankFlags(ctx *kong.Context) (names []string) {
	for _, given := range ctx.Path {
		if given.Flag == nil || slices.Contains(blankDisables, given.Flag.Name) {
			continue
		}
		value := reflect.ValueOf(ctx.FlagValue(given.Flag))
		if (value.Kind() == reflect.String || value.Kind() == reflect.Slice) && value.Len() == 0 {
			names = append(names, given.Flag.Name)
		}
	}
	return names
}
