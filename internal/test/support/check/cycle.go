package check

import (
	"fmt"
	"slices"
	"strings"
)

// Dependency is the kind of an edge.
type Dependency uint8

// The kinds of dependency, as defined in the package comment.
const (
	WW Dependency = iota
	WR
	RW
	Process
	RealTime
)

var dependencyNames = [...]string{"ww", "wr", "rw", "process", "rt"}

func (d Dependency) String() string { return dependencyNames[d] }

// Edge is a dependency that orders From before To.
type Edge struct {
	From, To int // transaction indexes
	Kind     Dependency
	Key      string
	Before   int64 // last value of the version that From wrote or read; 0 for the empty list
	After    int64 // for ww and rw, the value that To appended
}

// graph is the dependency graph of the transactions.
type graph struct {
	out [][]Edge
}

func (g *graph) add(e Edge) {
	if e.From != e.To {
		g.out[e.From] = append(g.out[e.From], e)
	}
}

// dependencies builds the graph of the transactions that took effect.
func (c *checker) dependencies() *graph {
	g := &graph{out: make([][]Edge, len(c.txns))}
	for _, name := range c.names {
		k := c.keys[name]
		for i, v := range k.order {
			w, ok := c.writer[version{name, v}]
			if !ok {
				continue
			}
			if i > 0 {
				if before, ok := c.writer[version{name, k.order[i-1]}]; ok {
					g.add(Edge{before, w, WW, name, k.order[i-1], v})
				}
			}
		}
		if n := len(k.order); n > 0 {
			end := k.order[n-1]
			if w, ok := c.writer[version{name, end}]; ok {
				for _, u := range k.unread {
					g.add(Edge{w, u, WW, name, end, c.firstAppend(u, name)})
				}
			}
		}
		for _, r := range k.reads {
			n := len(r.list)
			last := int64(0)
			if n > 0 {
				last = r.list[n-1]
				if w, ok := c.writer[version{name, last}]; ok {
					g.add(Edge{w, r.txn, WR, name, last, 0})
				}
			}
			if n < len(k.order) {
				// A transaction's own appends follow its read contiguously.
				next := n
				for next < len(k.order) && c.writer[version{name, k.order[next]}] == r.txn {
					next++
				}
				if w, ok := c.writer[version{name, k.order[n]}]; ok && next == n {
					g.add(Edge{r.txn, w, RW, name, last, k.order[n]})
				}
				continue
			}
			for _, u := range k.unread {
				g.add(Edge{r.txn, u, RW, name, last, c.firstAppend(u, name)})
			}
		}
	}
	c.inTime(g)
	return g
}

func (c *checker) firstAppend(txn int, key string) int64 {
	for _, m := range c.txns[txn].Mops {
		if m.Append && m.Key == key {
			return m.Value
		}
	}
	return 0
}

// inTime adds the real-time and process edges. It omits real-time edges that follow by transitivity: a
// completed transaction gets an edge to each transaction that begins later, but only until one of those
// has completed too.
func (c *checker) inTime(g *graph) {
	type event struct {
		at, txn int
		begins  bool
	}
	var events []event
	for i := range c.txns {
		t := &c.txns[i]
		if t.Status == Aborted || t.Status == Unknown && !c.seen[i] {
			continue
		}
		events = append(events, event{t.Invoked, i, true})
		if t.Status == Committed {
			events = append(events, event{t.Answered, i, false})
		}
	}
	slices.SortFunc(events, func(a, b event) int { return a.at - b.at })
	var frontier []int
	before := map[int][]int{} // by open transaction: the sources of its real-time edges
	latest := map[int]int{}   // by process: its latest committed transaction
	for _, e := range events {
		t := &c.txns[e.txn]
		if e.begins {
			for _, f := range frontier {
				g.add(Edge{From: f, To: e.txn, Kind: RealTime})
			}
			before[e.txn] = slices.Clone(frontier)
			if p, ok := latest[t.Process]; ok {
				g.add(Edge{From: p, To: e.txn, Kind: Process})
			}
			if t.Status == Committed { // one with an unknown outcome may take effect after its successor
				latest[t.Process] = e.txn
			}
			continue
		}
		linked := before[e.txn]
		delete(before, e.txn)
		frontier = slices.DeleteFunc(frontier, func(f int) bool { return slices.Contains(linked, f) })
		frontier = append(frontier, e.txn)
	}
}

// allowed is a set of dependency kinds.
type allowed [RealTime + 1]bool

// cycles reports at least one cycle in each strongly connected component (knot) of the graph, choosing the
// most severe kind of cycle in that component.
func (c *checker) cycles(model Model) {
	g := c.dependencies()
	type level struct {
		suffix string
		extra  []Dependency
	}
	levels := []level{{"", nil}}
	if model == StrictSerializable {
		levels = append(levels, level{"-process", []Dependency{Process}}, level{"-realtime", []Dependency{Process, RealTime}})
	}
	convicted := make([]bool, len(c.txns))
	for _, l := range levels {
		for _, kind := range []struct {
			name string
			with []Dependency
			find func(*graph, []int, allowed) []Edge
		}{
			{"G0", []Dependency{WW}, anyCycle},
			{"G1c", []Dependency{WW, WR}, anyCycle},
			{"G-single", []Dependency{WW, WR, RW}, singleCycle},
			{"G-nonadjacent", []Dependency{WW, WR, RW}, apartCycle},
			{"G2-item", []Dependency{WW, WR, RW}, rwCycle},
		} {
			var a allowed
			for _, d := range append(kind.with, l.extra...) {
				a[d] = true
			}
			for _, knot := range g.knots(a) {
				if slices.ContainsFunc(knot, func(t int) bool { return convicted[t] }) {
					continue // the component's most severe cycle is already reported
				}
				cycle := kind.find(g, knot, a)
				if cycle == nil {
					continue
				}
				for _, t := range knot {
					convicted[t] = true
				}
				name := kind.name + l.suffix
				c.counts[name]++
				if c.counts[name] <= maxAnomalies {
					c.found = append(c.found, Anomaly{Kind: name, Text: c.explain(cycle), Cycle: cycle})
				}
			}
		}
	}
	worst(c.found)
}

// knots returns the strongly connected components that contain more than one transaction. It uses an
// iterative version of Tarjan's algorithm.
func (g *graph) knots(a allowed) [][]int {
	n := len(g.out)
	number, low := make([]int, n), make([]int, n)
	on := make([]bool, n)
	var stack []int
	var knots [][]int
	type frame struct{ node, next int }
	count := 0
	for root := range n {
		if number[root] != 0 {
			continue
		}
		work := []frame{{root, 0}}
		for len(work) > 0 {
			f := &work[len(work)-1]
			if f.next == 0 && number[f.node] == 0 {
				count++
				number[f.node], low[f.node] = count, count
				stack, on[f.node] = append(stack, f.node), true
			}
			if f.next < len(g.out[f.node]) {
				e := &g.out[f.node][f.next]
				f.next++
				switch {
				case !a[e.Kind]:
				case number[e.To] == 0:
					work = append(work, frame{e.To, 0})
				case on[e.To]:
					low[f.node] = min(low[f.node], number[e.To])
				}
				continue
			}
			v := f.node
			work = work[:len(work)-1]
			if len(work) > 0 {
				up := work[len(work)-1].node
				low[up] = min(low[up], low[v])
			}
			if low[v] != number[v] {
				continue
			}
			var knot []int
			for {
				w := stack[len(stack)-1]
				stack = stack[:len(stack)-1]
				on[w] = false
				knot = append(knot, w)
				if w == v {
					break
				}
			}
			if len(knot) > 1 {
				slices.Sort(knot)
				knots = append(knots, knot)
			}
		}
	}
	return knots
}

// search finds the shortest cycle within a strongly connected component. A search state is a transaction
// and, if apart is set, whether it was reached by an rw edge.
type search struct {
	g     *graph
	knot  []int
	in    []bool // by transaction: whether it is in the component
	a     allowed
	apart bool // forbid adjacent rw edges, including where the path closes the cycle

	round   int
	reached []int // by state: the round in which it was last reached
	via     []Edge
	prev    []int
	visits  int
}

// maxVisits bounds one search to about a second. Beyond that limit, the reported cycle may not be the
// shortest, or may be of a kind that is easier to find.
const maxVisits = 20_000_000

func newSearch(g *graph, knot []int, a allowed, apart bool) *search {
	n := len(g.out)
	s := &search{
		g:       g,
		knot:    knot,
		in:      make([]bool, n),
		a:       a,
		apart:   apart,
		reached: make([]int, 2*n),
		via:     make([]Edge, 2*n),
		prev:    make([]int, 2*n),
	}
	for _, t := range knot {
		s.in[t] = true
	}
	return s
}

func (s *search) state(node int, rw bool) int {
	if rw && s.apart {
		return 2*node + 1
	}
	return 2 * node
}

// way returns a shortest path of up to most edges, or nil if there is none.
func (s *search) way(from, to, most int) []Edge {
	s.round++
	begin, goal := s.state(from, true), s.state(to, false)
	s.reached[begin] = s.round
	queue := []int{begin}
	for length := 1; length <= most && len(queue) > 0; length++ {
		var next []int
		for _, at := range queue {
			s.visits++
			for _, e := range s.g.out[at/2] {
				if !s.a[e.Kind] || !s.in[e.To] || at%2 == 1 && e.Kind == RW {
					continue
				}
				to := s.state(e.To, e.Kind == RW)
				if s.reached[to] == s.round {
					continue
				}
				s.reached[to], s.via[to], s.prev[to] = s.round, e, at
				if to == goal {
					return s.back(begin, goal)
				}
				next = append(next, to)
			}
		}
		queue = next
	}
	return nil
}

func (s *search) back(begin, at int) (way []Edge) {
	for ; at != begin; at = s.prev[at] {
		way = append(way, s.via[at])
	}
	slices.Reverse(way)
	return way
}

// shortest returns the shortest cycle whose first edge satisfies begins. It tries short paths first, so
// that a long cycle in a large component does not cause a full search from every edge.
func (s *search) shortest(begins func(Edge) bool) (best []Edge) {
	for most := 1; best == nil && most < 4*len(s.knot); most *= 4 {
		for _, t := range s.knot {
			for _, e := range s.g.out[t] {
				if !s.in[e.To] || !begins(e) {
					continue
				}
				limit := most
				if best != nil {
					limit = len(best) - 2
				}
				if way := s.way(e.To, e.From, limit); way != nil {
					best = append([]Edge{e}, way...)
				}
				if best == nil && s.visits > maxVisits { // out of budget: accept any cycle
					if way := s.way(e.To, e.From, 2*len(s.knot)); way != nil {
						return append([]Edge{e}, way...)
					}
					return nil
				}
				if s.visits > maxVisits || len(best) == 2 {
					return best
				}
			}
		}
	}
	return best
}

func anyCycle(g *graph, knot []int, a allowed) []Edge {
	return newSearch(g, knot, a, false).shortest(func(e Edge) bool { return a[e.Kind] })
}

func singleCycle(g *graph, knot []int, a allowed) []Edge {
	a[RW] = false
	return newSearch(g, knot, a, false).shortest(isRW)
}

func apartCycle(g *graph, knot []int, a allowed) []Edge {
	return newSearch(g, knot, a, true).shortest(isRW)
}

func rwCycle(g *graph, knot []int, a allowed) []Edge {
	return newSearch(g, knot, a, false).shortest(isRW)
}

func isRW(e Edge) bool { return e.Kind == RW }

// explain describes a cycle in words.
func (c *checker) explain(cycle []Edge) string {
	var b strings.Builder
	for i, e := range cycle {
		if i > 0 {
			b.WriteString("; ")
		}
		from, to := c.name(e.From), c.name(e.To)
		switch e.Kind {
		case WW:
			fmt.Fprintf(&b, "%s appended %d to %s and %s appended %d next", from, e.Before, e.Key, to, e.After)
		case WR:
			fmt.Fprintf(&b, "%s appended %d to %s and %s read it", from, e.Before, e.Key, to)
		case RW:
			seen := fmt.Sprintf("up to %d", e.Before)
			if e.Before == 0 {
				seen = "empty"
			}
			fmt.Fprintf(&b, "%s read %s %s, without the %d that %s appended", from, e.Key, seen, e.After, to)
		case Process:
			fmt.Fprintf(&b, "%s came before %s in their process", from, to)
		case RealTime:
			fmt.Fprintf(&b, "%s completed before %s began", from, to)
		}
	}
	return b.String() + ": each must come before the next, and the last before the first"
}

// DOT renders a cycle as a Graphviz graph.
func DOT(cycle []Edge) string {
	var b strings.Builder
	b.WriteString("digraph cycle {\n")
	for _, e := range cycle {
		label := e.Kind.String()
		if e.Key != "" {
			label += " " + e.Key
		}
		fmt.Fprintf(&b, "  T%d -> T%d [label=%q];\n", e.From, e.To, label)
	}
	return b.String() + "}\n"
}
