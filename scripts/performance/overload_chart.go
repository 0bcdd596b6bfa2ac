package main

import (
	"fmt"
	"math"
)

// The layout of the overload chart in pixels, and the range of its loads as multiples of the capacity.
const (
	panelWidth          = chartWidth / 2
	axisLeft, axisRight = 84, 430 // within a panel
	axisTop, axisBottom = 96, 296
	leastLoad, mostLoad = 0.4, 12
	overloadChartHeight = axisBottom + 104
)

const curveStyle = `<style>
polyline { fill: none; stroke: var(--bar); stroke-width: 2.5 }
.ideal { stroke: var(--ink); stroke-width: 1; stroke-dasharray: 4 4 }
.small { font-size: 11px }
</style>
`

// overloadChart draws commits against offered load, with a panel for each bottleneck.
func overloadChart(r *overloadResults) string {
	const title = "Commits against offered load, both as multiples of the capacity (the dashed line is the ideal)"
	description := r.caption()
	for _, c := range r.Curves {
		for _, row := range c.Rows {
			description += fmt.Sprintf("\n%s: %.1f offered, %.2f committed.", c.Title, row.Offered/c.Capacity, row.Committed/c.Capacity)
		}
	}
	s := newSVG(overloadChartHeight, title, description)
	s.WriteString(curveStyle)
	s.text("head", margin, 26, title)
	s.text("start", margin, 46, r.caption())
	for i, c := range r.Curves {
		drawCurve(s, i*panelWidth, c)
	}
	return s.end()
}

func drawCurve(s *svg, left int, c curve) {
	mostCommitted := 1.2
	for _, row := range c.Rows {
		mostCommitted = max(mostCommitted, row.Committed/c.Capacity)
	}
	x := func(load float64) int {
		return left + axisLeft + int(math.Round((axisRight-axisLeft)*math.Log(load/leastLoad)/math.Log(mostLoad/leastLoad)))
	}
	y := func(committed float64) int {
		return axisBottom - int(math.Round((axisBottom-axisTop)*committed/mostCommitted))
	}
	point := func(load, committed float64) string { return fmt.Sprintf("%d,%d ", x(load), y(committed)) }
	const offeredRow, rejectedRow, abortedRow, latencyRow = axisBottom + 20, axisBottom + 48, axisBottom + 66, axisBottom + 84

	s.text("head", left+margin, axisTop-14, fmt.Sprintf("%s, capacity %s%s", c.Title, amount(c.Capacity), perSecond))
	s.text("start", left+margin, axisTop+12, "committed")
	for _, tick := range []float64{0, 0.5, 1} {
		s.line(x(leastLoad), y(tick), x(mostLoad), y(tick))
		s.text("end", x(leastLoad)-6, y(tick)+4, fmt.Sprint(tick, "×"))
	}
	s.text("start", left+margin, offeredRow, "offered")
	for _, tick := range []float64{0.5, 1, 2, 3, 5, 10} {
		s.line(x(tick), axisBottom, x(tick), axisBottom+5)
		s.text("middle", x(tick), offeredRow, fmt.Sprint(tick, "×"))
	}
	s.text("small", left+margin, rejectedRow, "rejected")
	s.text("small", left+margin, abortedRow, "aborted")
	s.text("small", left+margin, latencyRow, "p50 (s)")

	var ideal, measured string
	for _, load := range []float64{leastLoad, 0.5, 0.6, 0.7, 0.8, 0.9, 1, mostLoad} {
		ideal += point(load, min(load, 1))
	}
	for _, row := range c.Rows {
		load, committed := row.Offered/c.Capacity, row.Committed/c.Capacity
		measured += point(load, committed)
		fmt.Fprintf(s, `<circle class="bar" cx="%d" cy="%d" r="4"/>`+"\n", x(load), y(committed))
		s.text("start", x(load)+2, y(committed)+18, fmt.Sprintf("%.2f", committed))
		s.text("small middle", x(load), rejectedRow, fmt.Sprintf("%.0f%%", 100*row.Rejected/row.Offered))
		s.text("small middle", x(load), abortedRow, fmt.Sprintf("%.0f%%", 100*row.Aborted/row.Offered))
		if committed > 0 {
			s.text("small middle", x(load), latencyRow, fmt.Sprintf("%.2f", row.P50/1000))
		}
	}
	fmt.Fprintf(s, "<polyline class=\"ideal\" points=%q/>\n<polyline points=%q/>\n", ideal, measured)
}
