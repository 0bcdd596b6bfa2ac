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
	tableHead   = "| workload | clients wait for | metric | Assent | baseline | ratio |\n|---|---|---|--:|---|--:|\n"
)

// table returns a table for each section that has results. Consecutive rows of one workload name it only once.
func table(r *results) string {
	var b strings.Builder
	fmt.Fprintln(&b, r.caption())
	for _, s := range sections {
		rows := r.rows(s.benchmarks)
		for i, m := range rows {
			if i == 0 {
				fmt.Fprintf(&b, "\n### %s\n\n%s", s.title, tableHead)
			} else if m.workload == rows[i-1].workload {
				m.workload, m.wait = "", ""
			}
			fmt.Fprintf(&b, "| %s | %s | %s | %s | %s: %s | %s |\n", m.workload, m.wait, m.metric.name,
				amount(m.Assent)+m.metric.unit, m.baseline, amount(m.Baseline)+m.metric.unit, ratio(m.ratio()))
		}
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
	text := table(r) + changeNotes(r)
	if missing := r.missing(); len(missing) > 0 {
		text += fmt.Sprintf("\nNot measured yet: %s.\n", strings.Join(missing, ", "))
	}
	return before + beginMarker + "\n" + text + "\n" + endMarker + after, nil
}

// changeNotes lists the workloads whose figures predate a change of their benchmark.
func changeNotes(r *results) string {
	var notes strings.Builder
	for how, workloads := range workloadsBy(r.Changed) {
		fmt.Fprintf(&notes, "\nMeasured %s, unlike in [the method](#method): %s.\n", how, workloads)
	}
	return notes.String()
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
