package sqlagent

import (
	"encoding/json"
	"errors"
	"fmt"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/declare"
	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/internal/text/yamlfile"
)

const null = "null"

// param is a parameter of a declared operation.
type param struct {
	declare.Bounded
	name     string
	fallback json.RawMessage // the argument for an optional parameter that is absent or null

	line       int
	lacksScale bool // it is a number with any decimal places; see rounding.go
}

// argument checks a member of a payload, which is nil if it is absent, and returns what the database gets for it.
func (p *param) argument(member json.RawMessage) (json.RawMessage, error) {
	switch {
	case p.Omits(member):
		return p.fallback, nil
	case member == nil:
		return nil, errors.New("is missing")
	}
	value, err := p.Canonical(member)
	if err != nil {
		return nil, err
	}
	if p.Name == "json" && !p.List { // pass the value as text, so that a JSON string keeps its quotes
		return Quote(string(value)), nil
	}
	return value, p.Admit(value)
}

// param reads a type alone, or a type with bounds and a default.
func (p *parser) param(entry yamlfile.Entry) (param, error) {
	var fields struct {
		Type      string    `yaml:"type"`
		Min       yaml.Node `yaml:"min"`
		Max       yaml.Node `yaml:"max"`
		Scale     yaml.Node `yaml:"scale"`
		MaxLength yaml.Node `yaml:"max_length"`
		Default   yaml.Node `yaml:"default"`
	}
	out := param{name: entry.Key.Value, line: entry.Key.Line}
	if entry.Value.Kind != yaml.MappingNode {
		fields.Type = entry.Value.Value
	} else if err := yamlfile.DecodePart(entry.Value, fmt.Sprintf("parameter %.64q", out.name), &fields); err != nil {
		return out, err
	}
	var ok bool
	out.Type, ok = declare.ParseType(fields.Type)
	if !ok || out.Optional {
		return out, fmt.Errorf(
			`line %d: the type of %.64q must be integer, number, string, uuid, boolean or json, or a list such as "integer[]"; `+
				"write bounds and a default as in {type: integer, min: 1, default: 1}", entry.Key.Line, out.name)
	}
	for _, bound := range []struct {
		name string
		node *yaml.Node
	}{{"min", &fields.Min}, {"max", &fields.Max}, {"scale", &fields.Scale}, {"max_length", &fields.MaxLength}} {
		if bound.node.IsZero() {
			continue
		}
		if err := out.Limit(bound.name, input.Value(yamlfile.Resolve(bound.node).Value)); err != nil {
			return out, fmt.Errorf("line %d: parameter %.64q: %w", bound.node.Line, out.name, err)
		}
	}
	out.lacksScale = out.Name == "number" && fields.Scale.IsZero()
	if fields.Default.IsZero() {
		return out, nil
	}
	err := out.setDefault(yamlfile.Resolve(&fields.Default))
	return out, err
}

func (p *param) setDefault(node *yaml.Node) error {
	value, err := yamlfile.JSON(node)
	if err != nil {
		return err
	}
	p.Optional, p.fallback = true, json.RawMessage(null)
	if p.fallback, err = p.argument(value); err != nil {
		return fmt.Errorf("line %d: the default of %.64q %w", node.Line, p.name, err)
	}
	return nil
}
