package change

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"go.yaml.in/yaml/v4"

	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/internal/text/yamlfile"
)

const maxChanges = 16 // of one operation

var (
	handWrittenKeys = []string{"params", "locks", "statements", "reserve", "confirm", "cancel", "rehearse", "may_differ"}
	decimalNumber   = regexp.MustCompile(`^[+-]?\d{1,65}(?:\.\d{1,30})?$`)
)

// Operation is an operation that consists of declared changes.
type Operation struct {
	Name    string
	Line    int
	Example *yaml.Node // may be nil
	// Renames belongs to the whole file, and may be nil.
	Renames *Renames

	changes []*declaration
	holdFor time.Duration // 0 unless it has the key hold
	base    *Operation    // the operation of which this is a variant, or nil; see hold.go
	variant string
}

// declaration is one change as the file has it.
type declaration struct {
	line    int
	verb    verb
	profile          // of the verb
	given   []string // the options that the file sets
	table   TableName
	column  string // empty for an insert or append

	by, values   []binding
	set          []binding
	amount       operand
	maxAmount    *big.Rat // nil for the default
	min          *big.Rat // nil if minColumn is set
	minColumn    string
	max          *big.Rat // may be nil
	maxColumn    string
	nullsAreZero bool
	from         constant
	to           operand
	conditions   []condition
	touch        []string
	version      string
	unversioned  bool // the file says version: false
	acknowledged []string
}

// binding gives a column a value.
type binding struct {
	column string
	operand
}

// constant is a value in the file. The zero value is NULL.
type constant struct {
	text string
	set  bool
}

// operand is a parameter, or a constant if param is empty.
type operand struct {
	param   string
	negated bool // only a parameter can be negated
	constant
}

// Tables returns the tables that the operation names.
func (o *Operation) Tables() (names []TableName) {
	for _, d := range o.changes {
		names = append(names, d.table)
	}
	return names
}

// IsDeclared reports whether an operation is meant to consist of declared changes, even if its verb is misspelled.
func IsDeclared(node *yaml.Node) bool {
	entries, err := yamlfile.Entries(node, "an operation")
	if mapping := yamlfile.Resolve(node); err != nil && mapping.Kind == yaml.MappingNode { // either parser reports the error
		for pair := range slices.Chunk(mapping.Content, 2) {
			entries = append(entries, yamlfile.Entry{Key: pair[0], Value: pair[1]})
		}
	}
	return slices.ContainsFunc(entries, func(e yamlfile.Entry) bool {
		return verbNamed(e.Key.Value) != nil || slices.Contains([]string{"changes", "by", "values"}, e.Key.Value)
	})
}

// Parse reads an operation for which IsDeclared is true. Its errors name the line.
func Parse(name, node *yaml.Node) (*Operation, error) {
	entries, err := yamlfile.Entries(node, "an operation")
	if err != nil {
		return nil, err
	}
	op := &Operation{Name: name.Value, Line: name.Line}
	op.Example, entries = extract(entries, "example")
	hold, entries := extract(entries, "hold")
	list, entries := extract(entries, "changes")
	if list == nil {
		d, err := op.parseChange(name.Line, entries)
		if op.changes = []*declaration{d}; err != nil {
			return op, err
		}
		return op, op.setHold(hold)
	}
	if len(entries) > 0 {
		return nil, op.errorf(entries[0].Key.Line, "%.64q cannot be beside changes: move it into one of them", entries[0].Key.Value)
	}
	if list.Kind != yaml.SequenceNode || len(list.Content) == 0 || len(list.Content) > maxChanges {
		return nil, op.errorf(list.Line, "changes must be a list of 1 to %d changes, such as - {take: account.balance, by: id}", maxChanges)
	}
	for _, item := range list.Content {
		if entries, err = yamlfile.Entries(item, "a change"); err != nil {
			return nil, err
		}
		d, err := op.parseChange(item.Line, entries)
		if err != nil {
			return nil, err
		}
		op.changes = append(op.changes, d)
	}
	return op, op.setHold(hold)
}

// extract returns the value of a key, which is nil if it is absent, and the other entries.
func extract(entries []yamlfile.Entry, key string) (*yaml.Node, []yamlfile.Entry) {
	i := slices.IndexFunc(entries, func(e yamlfile.Entry) bool { return e.Key.Value == key })
	if i < 0 {
		return nil, entries
	}
	return yamlfile.Resolve(entries[i].Value), slices.Concat(entries[:i], entries[i+1:])
}

func (o *Operation) errorf(line int, format string, args ...any) error {
	return fmt.Errorf("line %d: operation %s: %w", line, o.Name, fmt.Errorf(format, args...))
}

func (o *Operation) parseChange(line int, entries []yamlfile.Entry) (*declaration, error) {
	at := slices.IndexFunc(entries, func(e yamlfile.Entry) bool { return verbNamed(e.Key.Value) != nil })
	if at < 0 {
		return nil, o.missingVerb(line, entries)
	}
	d := declarationOf(verbNamed(entries[at].Key.Value))
	d.line = entries[at].Key.Line
	target, entries := extract(entries, d.keyword)
	if err := d.setTarget(target); err != nil {
		return nil, o.errorf(d.line, "%w", err)
	}
	for _, e := range entries {
		if err := d.checkOption(e.Key.Value); err != nil {
			return nil, o.errorf(e.Key.Line, "%w", err)
		}
		if err := d.setOption(e.Key.Value, yamlfile.Resolve(e.Value)); err != nil {
			return nil, o.errorf(e.Key.Line, "%s: %w", e.Key.Value, err)
		}
		d.given = append(d.given, e.Key.Value)
	}
	switch {
	case d.creates() && len(d.values)+len(d.set) == 0:
		return nil, o.errorf(d.line, "%s needs the columns that it fills, as in values: [id, name]", d.keyword)
	case !d.creates() && len(d.by) == 0:
		return nil, o.errorf(d.line, "%s needs the unique key that selects the row, as in by: id", d.keyword)
	case d.maxAmount != nil && d.amount.param == "":
		return nil, o.errorf(d.line, "the amount is a constant, so max_amount has no effect: remove it")
	}
	return d, nil
}

func (o *Operation) missingVerb(line int, entries []yamlfile.Entry) error {
	names := keywords()
	advice := "write " + strings.Join(names[:len(names)-1], ", ") + " or " + names[len(names)-1] + ", as in {take: account.balance, by: id}"
	for _, e := range entries {
		if key := e.Key.Value; !isOption(key) && !slices.Contains(handWrittenKeys, key) {
			return o.errorf(e.Key.Line, "%.64q is not a verb (did you mean %q?): %s", key, input.Nearest(key, names), advice)
		}
	}
	return o.errorf(line, "the change has no verb: %s", advice)
}

func isOption(key string) bool {
	return slices.ContainsFunc(verbs, func(v verb) bool { return v.profile().accepts(key) })
}

func (d *declaration) checkOption(key string) error {
	switch {
	case d.accepts(key):
		return nil
	case key == "hold":
		return errors.New("hold applies to the whole operation: move it beside changes")
	case input.Edits(key, "hold") == 1:
		return fmt.Errorf(`%s has no key %.64q (did you mean "hold"?)`, d.keyword, key)
	case verbNamed(key) != nil:
		return fmt.Errorf("%s and %s are two changes: list them under changes", d.keyword, key)
	case slices.Contains(handWrittenKeys, key):
		return fmt.Errorf("%s cannot be combined with %s, because the agent derives it: remove it, or paste what --check prints and edit that",
			key, d.keyword)
	}
	return fmt.Errorf("%s has no key %.64q (did you mean %q?): it takes %s",
		d.keyword, key, input.Nearest(key, d.options), strings.Join(d.options, ", "))
}

func (d *declaration) setTarget(node *yaml.Node) error {
	form, length := "table.column", 2
	if d.creates() {
		form, length = "table", 1
	}
	parts, err := splitName(node.Value)
	if node.Kind != yaml.ScalarNode || err != nil || len(parts) < length || len(parts) > length+1 {
		return fmt.Errorf("%s names %.100q: write %s or schema.%[3]s, with double quotes around a name that has a dot",
			d.keyword, node.Value, form)
	}
	if len(parts) > length {
		d.table.Schema, parts = parts[0], parts[1:]
	}
	d.table.Name = parts[0]
	if !d.creates() {
		d.column = parts[1]
	}
	if d.accepts("to") {
		d.to.param = paramName(d.column)
	}
	if d.accepts("amount") {
		d.amount.param = "amount"
	}
	return nil
}

func (d *declaration) setOption(key string, node *yaml.Node) (err error) {
	switch key {
	case "by":
		d.by, err = parseBindings(node)
	case "values":
		d.values, err = parseBindings(node)
	case "set":
		d.set, err = parseSet(node)
	case "amount":
		d.amount, err = parseAmount(node)
	case "max_amount":
		if d.maxAmount = parseNumber(node.Value); d.maxAmount == nil || d.maxAmount.Sign() <= 0 {
			err = fmt.Errorf("%.64q is not a positive number", node.Value)
		}
	case "min":
		d.min, d.minColumn, err = parseLimit(node)
	case "max":
		d.max, d.maxColumn, err = parseLimit(node)
	case "nulls":
		d.nullsAreZero, err = parseNulls(node)
	case "from":
		d.from, err = parseConstant(node)
	case "to":
		d.to, err = parseNewValue(node)
	case "if":
		d.conditions, err = parseConditions(node)
	case "touch":
		d.touch, err = parseList(node, parseColumn)
	case "version":
		if d.unversioned = node.ShortTag() == "!!bool" && strings.EqualFold(node.Value, "false"); !d.unversioned {
			d.version, err = parseColumn(node)
		}
	case "acknowledge":
		d.acknowledged, err = parseList(node, func(n *yaml.Node) (string, error) {
			name, err := parseConstant(n)
			return name.text, err
		})
	}
	return err
}

// parseList reads a list, or a single item.
func parseList[T any](node *yaml.Node, parse func(*yaml.Node) (T, error)) (list []T, err error) {
	items := []*yaml.Node{node}
	if node.Kind == yaml.SequenceNode {
		items = node.Content
	}
	for _, item := range items {
		value, err := parse(yamlfile.Resolve(item))
		if err != nil {
			return nil, err
		}
		list = append(list, value)
	}
	return list, nil
}

// parseLimit reads a number, or else the name of a column.
func parseLimit(node *yaml.Node) (number *big.Rat, column string, err error) {
	if node.Kind != yaml.ScalarNode {
		return nil, "", errors.New("a limit cannot be a parameter or a list: write a number or a column of the same row, or " + byHand)
	}
	if number = parseNumber(node.Value); number == nil {
		column, err = parseColumn(node)
	}
	return number, column, err
}

func parseColumn(node *yaml.Node) (string, error) {
	if node.Kind != yaml.ScalarNode {
		return "", fmt.Errorf("the value in line %d must be a column's name, not a list or a mapping", node.Line)
	}
	parts, err := splitName(node.Value)
	if yamlfile.IsNull(node) || err != nil || len(parts) != 1 {
		return "", fmt.Errorf("%.64q is not a column's name: name a column of the same row, without its table", node.Value)
	}
	return parts[0], nil
}

// parseBindings reads columns, each of which is a name or {parameter: column}.
func parseBindings(node *yaml.Node) ([]binding, error) {
	lists, err := parseList(node, func(item *yaml.Node) (list []binding, err error) {
		if item.Kind != yaml.MappingNode {
			column, err := parseColumn(item)
			return []binding{{column, operand{param: paramName(column)}}}, err
		}
		entries, err := yamlfile.Entries(item, "it")
		for _, e := range entries {
			column, err := parseColumn(yamlfile.Resolve(e.Value))
			if e.Key.Value == "" {
				err = errors.New("a parameter has no name")
			}
			if err != nil {
				return nil, err
			}
			list = append(list, binding{column, operand{param: e.Key.Value}})
		}
		return list, err
	})
	return slices.Concat(lists...), err
}

// parseSet reads {column: value}.
func parseSet(node *yaml.Node) (list []binding, err error) {
	entries, err := yamlfile.Entries(node, "it")
	for _, e := range entries {
		name, param := soleEntry(e.Value)
		value, badValue := parseNewValue(e.Value)
		switch {
		case name == "negated" && param.Value != "":
			value, badValue = operand{param: param.Value, negated: true}, nil
		case badValue != nil && e.Value.Kind == yaml.MappingNode:
			badValue = fmt.Errorf("the value in line %d must be a constant, {param: name} or {negated: name}", e.Value.Line)
		}
		column, badColumn := parseColumn(e.Key)
		if err := cmp.Or(badColumn, badValue); err != nil {
			return nil, err
		}
		list = append(list, binding{column, value})
	}
	return list, err
}

// soleEntry returns the entry of a mapping that has exactly one. The key is empty for any other value.
func soleEntry(node *yaml.Node) (key string, value *yaml.Node) {
	if node.Kind != yaml.MappingNode || len(node.Content) != 2 {
		return "", nil
	}
	return node.Content[0].Value, yamlfile.Resolve(node.Content[1])
}

func parseConstant(node *yaml.Node) (constant, error) {
	if node.Kind != yaml.ScalarNode || strings.ContainsFunc(node.Value, unicode.IsControl) {
		return constant{}, fmt.Errorf("the value in line %d must be a single value on one line", node.Line)
	}
	if yamlfile.IsNull(node) {
		return constant{}, nil
	}
	return constant{node.Value, true}, nil
}

// parseAmount reads a constant, or the name of a parameter.
func parseAmount(node *yaml.Node) (operand, error) {
	switch number := parseNumber(node.Value); {
	case number != nil && number.Sign() > 0:
		return operand{constant: constant{format(number), true}}, nil
	case node.ShortTag() == "!!str" && node.Value != "" && number == nil:
		return operand{param: node.Value}, nil
	}
	return operand{}, fmt.Errorf("%.64q is neither a positive number nor a parameter's name: write amount: 1 or amount: quantity", node.Value)
}

// parseNewValue reads a constant, or {param: name}.
func parseNewValue(node *yaml.Node) (operand, error) {
	if node.Kind != yaml.MappingNode {
		value, err := parseConstant(node)
		return operand{constant: value}, err
	}
	if len(node.Content) != 2 || node.Content[0].Value != "param" || node.Content[1].Value == "" {
		return operand{}, fmt.Errorf("the value in line %d must be a constant, or {param: name}", node.Line)
	}
	return operand{param: yamlfile.Resolve(node.Content[1]).Value}, nil
}

// parseNumber returns nil unless text is a decimal number.
func parseNumber(text string) *big.Rat {
	if text = strings.ReplaceAll(text, "_", ""); !decimalNumber.MatchString(text) {
		return nil
	}
	number, _ := new(big.Rat).SetString(text)
	return number
}
