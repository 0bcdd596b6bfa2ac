package main

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

const (
	beginMarker = "<!-- begin: make performance -->\n"
	endMarker   = "<!-- end -->\n"
)

func table(r *results) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n\n| workload | result | baseline | ratio |\n|---|--:|---|--:|\n", r.caption())
	for _, m := range r.rows() {
		fmt.Fprintf(&b, "| %s | %s%s | %s: %s%s | %s |\n",
			m.workload, amount(m.Assent), m.unit, m.baseline, amount(m.Baseline), m.unit, ratio(m.ratio()))
	}
	if missing := r.missing(); len(missing) > 0 {
		fmt.Fprintf(&b, "\nNot measured yet: %s.\n", strings.Join(missing, ", "))
	}
	return b.String()
}

// withTable replaces the text between the page's markers.
func withTable(page string, r *results) (string, error) {
	before, rest, _ := strings.Cut(page, beginMarker)
	_, after, ok := strings.Cut(rest, endMarker)
	if !ok {
		return "", fmt.Errorf("%s has no place for the table: add the lines %q and %q", pageFile, beginMarker, endMarker)
	}
	return before + beginMarker + "\n" + table(r) + "\n" + endMarker + after, nil
}

// ratio formats a ratio. Rounds vary by about a tenth, so a smaller difference would only show noise.
func ratio(v float64) string {
	if v >= 0.9 && v <= 1.1 {
		return "about 1"
	}
	return significant(v, 2)
}

// amount formats a rate or a time. More digits would only show noise.
func amount(v float64) string {
	if v < 100 {
		return significant(v, 2)
	}
	s := significant(v, 3)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// significant rounds a positive number to the given number of significant digits.
func significant(v float64, digits int) string {
	decimals := func(v float64) int { return digits - 1 - int(math.Floor(math.Log10(v)+1e-9)) }
	scale := math.Pow10(decimals(v))
	v = math.Round(v*scale) / scale
	return strconv.FormatFloat(v, 'f', max(decimals(v), 0), 64)
}
