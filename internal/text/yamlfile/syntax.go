package yamlfile

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sort"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v4"
)

var (
	libraryError = regexp.MustCompile(`^yaml: (?:line \d+: )?`)
	quotedText   = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'[^']*'`)
	// innerBracket matches an unquoted value such as account/{id}, {id}/balance or integer[].
	innerBracket    = regexp.MustCompile(`[^\s\[{,]*[^\s\[{,:][\[{][^\s,\]}]*[\]}]|\{\w+\}[^\s,\]}]+`)
	trailingComment = regexp.MustCompile(`[^\s:]\s+#`)
	entryStart      = regexp.MustCompile(`^\s*(?:-|[\w.-]+:)(?:\s|$)`)
)

// syntaxError describes why text cannot be parsed. It prefers a cause that is invisible in an editor to the parser's
// own description.
func syntaxError(text []byte) error {
	if odd := OddLine(text); odd != "" {
		return fmt.Errorf("invalid YAML: %s", odd)
	}
	// The library names the start of the enclosing value, and the place where it gave up, which can be far behind the
	// mistake. The faulty line is the one with which the text first fails in the same way within the same value.
	lines := slices.Collect(strings.Lines(string(text)))
	failureOf := func(n int) string {
		_, err := documents([]byte(strings.Join(lines[:n], "")))
		if load, ok := errors.AsType[*yaml.LoadError](err); ok {
			return fmt.Sprintf("yaml: line %d: %s", cmp.Or(load.ContextMark.Line, load.Mark.Line), load.Message)
		} else if err != nil {
			return err.Error()
		}
		return ""
	}
	firstWith := func(failure string, within int) int {
		return 1 + sort.Search(within-1, func(i int) bool { return failureOf(i+1) == failure })
	}
	failure := failureOf(len(lines))
	line := firstWith(failure, len(lines))
	cause := explain(libraryError.ReplaceAllString(failure, ""), lines[:line])
	if before := failureOf(line - 1); strings.Contains(before, "end of stream") && !isEscapeError(failure) {
		cause += fmt.Sprintf("; a quote that opens in line %d may not be closed", firstWith(before, line-1))
	}
	return fmt.Errorf("invalid YAML: line %d: %s", line, cause)
}

func isEscapeError(cause string) bool {
	return strings.Contains(cause, "escape") || strings.Contains(cause, "hexadecimal")
}

// explain rewrites the library's description of an error in the last of lines.
func explain(cause string, lines []string) string {
	line := quotedText.ReplaceAllString(lines[len(lines)-1], " ")
	inFlow := strings.Contains(cause, "expected ','") || strings.Contains(cause, "expected node content")
	inBlock := strings.Contains(cause, "expected key") || strings.Contains(cause, "expected '-'")
	switch {
	case strings.Contains(cause, "cannot start any token"):
		return "a value begins with a character that YAML reserves, such as @, % or `: put the value in quotes"
	case strings.Contains(cause, "unknown anchor"), strings.Contains(cause, "alphabetic or numeric"):
		return "a value begins with * or &: put the value in quotes, or define its anchor above"
	case strings.Contains(cause, "mapping values are not allowed"):
		return `unexpected ": ": check the indentation and the colon of the line above, or put the value in quotes`
	case strings.Contains(cause, "end of stream"):
		return "a quote is not closed"
	case isEscapeError(cause):
		return "a backslash in double quotes begins an escape: use single quotes, or a block that begins with |"
	case inFlow && innerBracket.MatchString(line), inBlock && strings.HasPrefix(innerBracket.FindString(line), "{"):
		return "a value contains braces or brackets, which YAML reads as a mapping or a list: put the value in quotes"
	case inFlow && strings.Contains(line, "#"):
		return "# ends an unquoted value within braces or brackets: put the value in quotes"
	case inFlow:
		return "a brace, bracket or quote is not closed, or a comma is missing"
	case inBlock && len(lines) > 1 && trailingComment.MatchString(lines[len(lines)-2]) && !entryStart.MatchString(line):
		return `" #" in the line above begins a comment, which ends the value: use a block that begins with |`
	case inBlock:
		return cause + ": check the indentation and the quotes"
	}
	return cause
}

// OddLine describes the first line that YAML reads differently from how it looks, or returns "".
func OddLine(text []byte) string {
	n := 0
	for line := range strings.Lines(string(text)) {
		n++
		content := strings.TrimLeftFunc(line, unicode.IsSpace)
		switch indent := line[:len(line)-len(content)]; {
		case strings.HasPrefix(line, "```"):
			return fmt.Sprintf("line %d is a Markdown code fence: remove it", n)
		case strings.Contains(indent, "\t"):
			return fmt.Sprintf("line %d begins with a tab: indent it with spaces", n)
		case strings.ContainsFunc(line, func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }):
			return fmt.Sprintf("line %d contains a control character: retype it", n)
		case strings.HasPrefix(strings.TrimLeft(line, " "), "#"):
			// Any printable character is harmless in a comment.
		case strings.ContainsFunc(line, func(r rune) bool { return r > '~' && (unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) || r == '：') }):
			return fmt.Sprintf("line %d contains a character that only looks like a space or a colon, "+
				"as text copied from a web page often does: retype it", n)
		}
	}
	return ""
}
