package console

import "fmt"

// Dimensions of the graph, in pixels.
const (
	boxWidth, boxHeight = 128, 46
	layerStep, rowStep  = 156, 56
	graphMargin         = 2
)

// graph lays out trees from left to right. A box is level with its first child, so a root stays at the top of
// its tree regardless of the number of waiters.
type graph struct {
	Width, Height int
	Boxes         []box
	Edges, Tips   string // SVG paths
}

type box struct {
	X, Y                    int
	Class, Name, Text, Link string
}

func graphOf(trees []*waitNode) graph {
	var g graph
	y := graphMargin
	for _, t := range trees {
		y = g.draw(t, graphMargin, y) + rowStep/3
	}
	return g
}

// draw places t and its subtree at (x, y) and returns the y coordinate of the next free row.
func (g *graph) draw(t *waitNode, x, y int) int {
	b := box{X: x, Y: y, Name: idSuffix(t.ID), Text: "waiting " + t.For, Link: link("transaction", "id", t.ID)}
	if t.Lock == nil {
		b.Class, b.Text = "first", "blocks "+number(t.Behind)
	}
	if s := t.Status; s != nil && (s.Hazard || firstBranch(s.Transaction, branch.Failing) != nil) {
		b.Class = "root"
	}
	g.add(b)
	next := y
	for _, c := range t.Children {
		g.connect(b, next)
		next = g.draw(c, x+layerStep, next)
	}
	if t.More > 0 {
		g.connect(b, next)
		g.add(box{
			X: x + layerStep, Y: next, Class: "more", Name: number(t.More) + " more", Text: "view all", Link: link("waits", "behind", t.ID),
		})
		next += rowStep
	}
	return max(next, y+rowStep)
}

func (g *graph) add(b box) {
	g.Boxes = append(g.Boxes, b)
	g.Width, g.Height = max(g.Width, b.X+boxWidth+graphMargin), max(g.Height, b.Y+boxHeight+graphMargin)
}

// connect draws an arrow to the given box from the box at y in the next column.
func (g *graph) connect(to box, y int) {
	tip, level := to.X+boxWidth+1, to.Y+boxHeight/2
	g.Edges += fmt.Sprintf("M%d %dh-12V%dH%d", to.X+layerStep, y+boxHeight/2, level, tip+7)
	if y == to.Y {
		g.Tips += fmt.Sprintf("M%d %dl8 -4v8z", tip, level)
	}
}
