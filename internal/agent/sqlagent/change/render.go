package change

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v4"
)

// maxMessageBytes is the limit of an expectation's message.
const maxMessageBytes = 256

// reservation is an operation in the form that a user could have written.
type reservation struct {
	name          string
	notes         []string
	params        []param
	locks         []lock
	optionalLocks []lock // not yet in locks
	rehearses     bool   // see Derived
	phases
}

func (r *reservation) note(format string, args ...any) {
	if text := oneLine(fmt.Sprintf(format, args...)); !slices.Contains(r.notes, text) {
		r.notes = append(r.notes, text)
	}
}

func oneLine(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}

// render returns the reservation as an entry of a mapping.
func (r *reservation) render() (string, error) {
	params := &yaml.Node{Kind: yaml.MappingNode}
	for i := range r.params {
		put(params, r.params[i].name, r.params[i].node())
	}
	locks := &yaml.Node{Kind: yaml.SequenceNode}
	for _, l := range r.locks {
		locks.Content = append(locks.Content, put(put(inline(), "key", text(l.key)), "mode", text(l.mode)))
	}
	body := put(put(&yaml.Node{Kind: yaml.MappingNode}, "params", params), "locks", locks)
	body.Content[0].HeadComment = strings.Join(r.notes, "\n")
	put(body, "reserve", statementsNode(r.reserve))
	put(body, "confirm", statementsNode(r.confirm))
	put(body, "cancel", statementsNode(r.cancel))

	operation := put(&yaml.Node{Kind: yaml.MappingNode}, r.name, body)
	out, err := yaml.Dump(operation, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
	return string(out), err
}

func (p *param) node() *yaml.Node {
	n := put(inline(), "type", text(p.kind))
	if p.min != nil {
		put(n, "min", plain(format(p.min)))
		put(n, "max", plain(format(p.max)))
	}
	if p.kind == "number" {
		put(n, "scale", plain(strconv.Itoa(p.scale)))
	}
	if p.maxLength > 0 {
		put(n, "max_length", plain(strconv.Itoa(p.maxLength)))
	}
	if p.optional {
		put(n, "default", plain("null"))
	}
	return n
}

func statementsNode(statements []statement) *yaml.Node {
	list := &yaml.Node{Kind: yaml.SequenceNode}
	for _, s := range statements {
		sql := text(s.sql)
		sql.Style = yaml.LiteralStyle
		args := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
		for _, name := range s.args {
			args.Content = append(args.Content, text(name))
		}
		expect := put(inline(), "rows", plain(strconv.Itoa(s.rows)))
		if s.code != "" {
			put(expect, "code", text(s.code))
		}
		if message := oneLine(s.message); message != "" {
			put(expect, "message", text(strings.ToValidUTF8(message[:min(len(message), maxMessageBytes)], "")))
		}
		entry := put(put(&yaml.Node{Kind: yaml.MappingNode}, "sql", sql), "args", args)
		if !s.tolerant {
			put(entry, "expect", expect)
		}
		list.Content = append(list.Content, entry)
	}
	return list
}

func inline() *yaml.Node { return &yaml.Node{Kind: yaml.MappingNode, Style: yaml.FlowStyle} }

func text(value string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value}
}

func plain(value string) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Value: value} }

// put adds an entry to a mapping, and returns the mapping.
func put(mapping *yaml.Node, key string, value *yaml.Node) *yaml.Node {
	mapping.Content = append(mapping.Content, text(key), value)
	return mapping
}
