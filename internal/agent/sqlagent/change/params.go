package change

import (
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// floatScale is enough decimal places for any double, written with up to 17 significant digits.
const floatScale = 400

var validParam = regexp.MustCompile(`^[\w-]{1,63}$`)

// param is a parameter with its bounds.
type param struct {
	name, kind string
	min, max   *big.Rat // nil if there is no bound
	scale      int
	maxLength  int // 0 if there is no bound
	optional   bool
	narrowsTo  []string // the kinds that the parameter may change to, if another column needs that kind
}

func (p *param) isNumeric() bool { return p.kind == "integer" || p.kind == "number" }

// paramFor returns a parameter that admits the values of a column.
func paramFor(f field) param {
	p := param{name: f.param, kind: "string", maxLength: f.Length}
	switch f.Kind {
	case Integer, Decimal:
		p.kind = "integer"
		p.min, p.max = f.limits()
		if f.negated {
			p.min, p.max = times(p.max, -1, 1), times(p.min, -1, 1)
		}
		if _, scale := f.digits(); scale > 0 {
			p.kind, p.scale = "number", scale
		}
	case Float:
		p.kind, p.scale = "number", floatScale
	case UUID, Boolean, JSON:
		p.kind = string(f.Kind)
	default:
	}
	return p
}

// valueParam returns the parameter for a column of a new row. The column must not be in the row's key.
func valueParam(f field) param {
	p := paramFor(f)
	p.optional = f.isOptional()
	switch { // see stored
	case f.Binary:
		p.kind, p.narrowsTo = "string", []string{string(UUID)}
	case f.isBit():
		p.kind, p.narrowsTo = string(JSON), []string{string(Boolean), "string"}
	}
	return p
}

// addParams adds the parameters of a change. A parameter that several columns use must fit them all.
func (r *reservation) addParams(ch *change) error {
	// named has the parameters that the file names explicitly, so they may repeat another parameter.
	var params, named []param
	others := slices.DeleteFunc(slices.Clone(ch.values), func(f field) bool { return slices.Contains(ch.key, f) })
	for _, f := range slices.Concat(ch.key, others) {
		p := valueParam(f)
		if slices.Contains(ch.key, f) {
			p = paramFor(f)
		}
		switch {
		case f.param == "":
		case slices.ContainsFunc(ch.set, func(b binding) bool { return strings.EqualFold(b.column, f.Name) }):
			named = append(named, p)
		default:
			params = append(params, p)
		}
	}
	for _, f := range ch.conditionFields() {
		named = append(named, paramFor(f))
	}
	if ch.to.param != "" {
		params = append(params, paramFor(field{ch.column, ch.to}))
	}
	if ch.amount.param != "" {
		p := paramFor(field{ch.column, ch.amount})
		p.min, p.max = ch.column.unit(), ch.largest
		params = append(params, p)
	}
	for i, p := range slices.Concat(params, named) {
		const rename = "give one another name, as in by: {name: column}, amount: name or to: {param: name}"
		switch {
		case !validParam.MatchString(p.name) || strings.EqualFold(p.name, "op"):
			return fmt.Errorf(`%.64q cannot be a parameter, whose name has ASCII letters, digits, _ and -, and is not "op": %s`, p.name, rename)
		case i < len(params) && slices.ContainsFunc(params[:i], func(other param) bool { return other.name == p.name }):
			return fmt.Errorf("two of its values would come from the parameter %s: %s", p.name, rename)
		case !r.addParam(p):
			return fmt.Errorf("no value of the parameter %s fits all the columns that use it: %s", p.name, rename)
		}
	}
	return nil
}

func (r *reservation) addParam(p param) (ok bool) {
	i := slices.IndexFunc(r.params, func(other param) bool { return other.name == p.name })
	if i < 0 {
		r.params = append(r.params, p)
		return true
	}
	q := &r.params[i]
	switch {
	case slices.Contains(p.narrowsTo, q.kind):
		p.kind = q.kind
	case slices.Contains(q.narrowsTo, p.kind):
		q.kind = p.kind
	}
	if !slices.Equal(p.narrowsTo, q.narrowsTo) {
		q.narrowsTo = nil
	}
	if q.kind != p.kind && (!q.isNumeric() || !p.isNumeric()) {
		return false
	}
	if p.scale < q.scale {
		q.kind, q.scale = p.kind, p.scale
	}
	if q.min == nil || p.min != nil && p.min.Cmp(q.min) > 0 {
		q.min = p.min
	}
	if q.max == nil || p.max != nil && p.max.Cmp(q.max) < 0 {
		q.max = p.max
	}
	if q.maxLength == 0 || p.maxLength != 0 && p.maxLength < q.maxLength {
		q.maxLength = p.maxLength
	}
	q.optional = q.optional && p.optional
	return q.min == nil || q.min.Cmp(q.max) <= 0
}

var uuidText = regexp.MustCompile(`^[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

// admit reports why a constant is not a value of the column. NULL always is.
func (c *Column) admit(value constant) error {
	if !value.set || c.mayBeFlag() && booleans[strings.ToLower(value.text)] != "" {
		return nil
	}
	var fits bool
	switch c.Kind {
	case Integer, Decimal:
		lowest, highest := c.limits()
		n := parseNumber(value.text)
		fits = n != nil && n.Cmp(lowest) >= 0 && n.Cmp(highest) <= 0 && new(big.Rat).Quo(n, c.unit()).IsInt()
	case Text:
		fits = c.Length == 0 || utf8.RuneCountInString(value.text) <= c.Length
	case Boolean: // valid booleans were accepted above
	case UUID:
		fits = uuidText.MatchString(value.text)
	case Date:
		_, err := time.Parse(time.DateOnly, value.text)
		fits = err == nil
	default:
		return c.incomparable()
	}
	if !fits {
		return fmt.Errorf("%.64q is not a value of %s, which has the type %s", value.text, c.Name, c.Type)
	}
	return nil
}
