package main

import (
	"fmt"
	"math"
	"slices"
)

// The chart's layout, in pixels.
const (
	chartWidth          = 900
	margin              = 16
	baselineColumn      = 360
	plotLeft, plotRight = 570, 850 // with room for a label on each side
	plotTop             = 84
	rowHeight           = 22
)

// The chart has its own background, because a page's theme may differ from the color scheme that the image sees.
const chartStyle = `<style>
svg { --paper: #fff; --stripe: #f3f5f7; --ink: #1f2328; --grid: #c4ccd4; --bar: #0969da; font: 13px sans-serif }
@media (prefers-color-scheme: dark) { svg { --paper: #0d1117; --stripe: #181e26; --ink: #e6edf3; --grid: #444c56; --bar: #58a6ff } }
text { fill: var(--ink) }
line { stroke: var(--grid) }
.paper { fill: var(--paper) }
.stripe { fill: var(--stripe) }
.bar { fill: var(--bar) }
.head { font-weight: bold }
.middle { text-anchor: middle }
.end { text-anchor: end }
</style>
`

// chart draws each throughput as a bar from 1 to its ratio. It omits times, so that further right is always better.
func chart(r *results) string {
	const title = "Throughput as a multiple of each workload's baseline (logarithmic; higher is better)"
	rows := slices.DeleteFunc(r.rows(benchmarks), func(m measuredRow) bool { return m.metric != rate })
	caption := r.origin.caption() // the full caption would not fit
	if len(r.Updated) > 0 {
		caption += " Some bars are newer."
	}
	low, high, description := 0.1, 10.0, caption
	for _, m := range rows {
		low, high = min(low, m.ratio()), max(high, m.ratio())
		description += fmt.Sprintf("\n%s: %s times the baseline (%s).", m.workload, ratio(m.ratio()), m.baseline)
	}
	x := func(ratio float64) int {
		return plotLeft + int(math.Round((plotRight-plotLeft)*math.Log(ratio/low)/math.Log(high/low)))
	}
	bottom := plotTop + len(rows)*rowHeight

	s := newSVG(bottom+margin, title, description)
	for i := 0; i < len(rows); i += 2 {
		s.rect("stripe", 0, plotTop+i*rowHeight, chartWidth, rowHeight)
	}
	s.text("head", margin, 26, title)
	s.text("start", margin, 46, caption)
	s.text("head", margin, plotTop-8, "workload")
	s.text("head", baselineColumn, plotTop-8, "baseline")
	for _, tick := range []float64{0.1, 1, 10} {
		s.text("head middle", x(tick), plotTop-8, fmt.Sprint(tick, "×"))
	}
	s.line(x(1), plotTop, x(1), bottom)
	for i, m := range rows {
		y := plotTop + i*rowHeight + 15
		left, right := x(min(m.ratio(), 1)), x(max(m.ratio(), 1))
		s.text("start", margin, y, m.workload)
		s.text("start", baselineColumn, y, m.baseline)
		s.rect("bar", left, y-11, max(right-left, 1), 14)
		if label := ratio(m.ratio()); m.ratio() < 1 {
			s.text("end", left-5, y, label)
		} else {
			s.text("start", right+5, y, label)
		}
	}
	return s.end()
}
