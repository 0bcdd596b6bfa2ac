package search

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

var (
	// labelName matches what precedes a label's value.
	labelName = regexp.MustCompile(`^[,\s]*(?:LABEL\s+)?([\w.-]+)\s*[=:]\s*`)
	// nextLabel matches the start of a further label. A time of day is not one.
	nextLabel = regexp.MustCompile(`[,\s]+(?:LABEL\s+)?(?:[\w.-]+\s*=|[A-Za-z][\w.-]*:)`)
)

// FormatLabels returns each label as name=value, sorted by name. A value is quoted if it could be mistaken for
// further labels or columns, or would not be read back unchanged.
func FormatLabels(labels map[string]string) (texts []string) {
	for _, name := range slices.Sorted(maps.Keys(labels)) {
		value := labels[name]
		if strings.ContainsAny(value, `," `) || unquote(value) != value ||
			strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) }) {
			value = strconv.Quote(value)
		}
		texts = append(texts, name+"="+value)
	}
	return texts
}

// ExactLabels reads each text as name=value or name:value, and takes the value literally.
func ExactLabels(texts []string) (labels wire.Labels, _ error) {
	for _, text := range texts {
		at := strings.IndexAny(text, "=:") // a name contains neither
		if at < 0 {
			return nil, reason.New(reason.InvalidLabel, "write name=value or name:value", "%.80q has no value", text)
		}
		if labels == nil {
			labels = wire.Labels{}
		}
		if !put(labels, text[:at], text[at+1:]) {
			return nil, reason.New(reason.InvalidLabel, "give each label once", "%.80q has two values", text[:at])
		}
	}
	return labels, nil
}

// put adds a label, and reports whether that agrees with any earlier value.
func put(labels wire.Labels, name, value string) bool {
	other, twice := labels[name]
	labels[name] = value
	return !twice || other == value
}

// labelSets returns the literal reading of a filter for labels, and the reading as printed labels, if they are valid.
func labelSets(texts []string) (sets []wire.Labels, _ error) {
	exact, err := ExactLabels(texts)
	for _, name := range slices.Sorted(maps.Keys(exact)) {
		if err == nil {
			err = wire.CheckLabel(name, exact[name])
		}
	}
	if err != nil {
		err = reason.InField(err, "label")
	} else if err = wire.CheckLabels(exact); err == nil {
		sets = append(sets, exact)
	}
	printed, valid := wire.Labels{}, len(texts) > 0
	for _, text := range texts {
		some := printedLabels(unquote(text))
		if name, value, _ := strings.Cut(text, ":"); wire.CheckLabel(name, value) == nil {
			some = wire.Labels{name: value} // programs write name:value, and mean exactly that
		}
		valid = valid && len(some) > 0
		for name, value := range some {
			valid = valid && put(printed, name, value)
		}
	}
	if valid && wire.CheckLabels(printed) == nil {
		return append(sets, printed), nil
	}
	return sets, err
}

// cutName splits the name of a label from the start of text. The name is "" if there is none, as in a URL.
func cutName(text string) (name, rest string) {
	m := labelName.FindStringSubmatch(text)
	if m == nil || strings.HasPrefix(text[len(m[0])-1:], "://") {
		return "", text
	}
	return strings.ToLower(m[1]), text[len(m[0]):]
}

// oneLabel reads all of text as one label, or returns nil.
func oneLabel(text string, value func(string) string) wire.Labels {
	if name, rest := cutName(text); name != "" {
		return wire.Labels{name: value(rest)}
	}
	return nil
}

// printedLabels reads the texts of FormatLabels, separated by commas or spaces. It returns nil for anything else.
func printedLabels(text string) wire.Labels {
	labels := wire.Labels{}
	for text != "" {
		name, rest := cutName(text)
		end := len(rest)
		if quoted, err := strconv.QuotedPrefix(rest); err == nil && rest[0] == '"' {
			end = len(quoted)
		} else if next := nextLabel.FindStringIndex(rest); next != nil {
			end = next[0]
		}
		if name == "" || !put(labels, name, unquote(rest[:end])) {
			return nil
		}
		text = rest[end:]
	}
	return labels
}
