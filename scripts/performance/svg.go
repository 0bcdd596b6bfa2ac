package main

import (
	"fmt"
	"html"
	"strings"
)

// svg is a chart that is being drawn.
type svg struct{ strings.Builder }

func newSVG(height int, title, description string) *svg {
	s := &svg{}
	fmt.Fprintf(s,
		`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %[1]d %[2]d" `+
			`role="img" aria-labelledby="title" aria-describedby="desc">
<title id="title">%s</title>
<desc id="desc">%s</desc>
%s`, chartWidth, height, title, html.EscapeString(description), chartStyle)
	s.rect("paper", 0, 0, chartWidth, height)
	return s
}

func (s *svg) text(class string, x, y int, text string) {
	fmt.Fprintf(s, `<text class=%q x="%d" y="%d">%s</text>`+"\n", class, x, y, html.EscapeString(text))
}

func (s *svg) rect(class string, x, y, width, height int) {
	fmt.Fprintf(s, `<rect class=%q x="%d" y="%d" width="%d" height="%d"/>`+"\n", class, x, y, width, height)
}

func (s *svg) line(x1, y1, x2, y2 int) {
	fmt.Fprintf(s, `<line x1="%d" x2="%d" y1="%d" y2="%d"/>`+"\n", x1, x2, y1, y2)
}

func (s *svg) end() string { return s.String() + "</svg>\n" }
