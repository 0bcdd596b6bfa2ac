package main

import (
	"fmt"
	"go/scanner"
	"go/token"
	"regexp"
	"slices"
	"strings"
)

const mutantPackage = "github.com/assent-tx/assent/internal/test/support/mutant"

var packageClause = regexp.MustCompile(`(?m)^package \w+`)

// A hunk replaces one sequence of lines. Unlike a hunk of `git diff` it has no line numbers, and it ignores comments
// and spacing, so only a change to the code itself can displace a bug.
type hunk struct{ before, after []string }

// plant applies a diff to the text of a Go file, and imports package mutant.
func plant(source, diff string) (string, error) {
	hunks, err := parseDiff(diff)
	if err != nil {
		return "", err
	}
	lines := strings.Split(source, "\n")
	for _, h := range hunks {
		if lines, err = h.apply(lines); err != nil {
			return "", err
		}
	}
	return packageClause.ReplaceAllString(strings.Join(lines, "\n"), `$0; import "`+mutantPackage+`"`), nil
}

// parseDiff reads hunks that are separated by empty lines. A line starts with + if the hunk adds it, with - if the hunk
// removes it, and with white space if it is context.
func parseDiff(diff string) (hunks []hunk, err error) {
	var h hunk
	for line := range strings.SplitSeq(diff+"\n", "\n") {
		switch {
		case strings.TrimSpace(line) == "":
			if len(h.before)+len(h.after) > 0 {
				hunks = append(hunks, h)
			}
			h = hunk{}
		case line[0] == '+':
			h.after = append(h.after, line[1:])
		case line[0] == '-':
			h.before = append(h.before, line[1:])
		case line[0] == ' ', line[0] == '\t':
			h.before = append(h.before, line)
			h.after = append(h.after, line)
		default:
			return nil, fmt.Errorf("the line %q must start with +, - or a space", line)
		}
	}
	return hunks, nil
}

func (h hunk) apply(lines []string) ([]string, error) {
	want, _ := codeOf(h.before)
	if len(want) == 0 {
		return nil, fmt.Errorf("these lines need a line of context:\n%s", strings.Join(h.after, "\n"))
	}
	code, indexes := codeOf(lines)
	var matches []int
	for i := range len(code) - len(want) + 1 {
		if slices.Equal(code[i:i+len(want)], want) {
			matches = append(matches, i)
		}
	}
	if len(matches) != 1 {
		return nil, fmt.Errorf("these lines must occur once, but occur %d times; adapt the hunk to the code:\n%s",
			len(matches), strings.Join(h.before, "\n"))
	}
	first, last := indexes[matches[0]], indexes[matches[0]+len(want)-1]
	return slices.Replace(lines, first, last+1, h.after...), nil
}

// codeOf returns the tokens and the index of each line that has code.
func codeOf(lines []string) (code []string, indexes []int) {
	for i, line := range lines {
		var s scanner.Scanner
		s.Init(token.NewFileSet().AddFile("", -1, len(line)), []byte(line), nil, 0)
		var tokens []string
		for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
			tokens = append(tokens, kind.String(), text)
		}
		if len(tokens) > 0 {
			code = append(code, strings.Join(tokens, " "))
			indexes = append(indexes, i)
		}
	}
	return code, indexes
}
