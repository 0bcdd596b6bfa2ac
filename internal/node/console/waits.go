package console

import (
	"context"
	"slices"
)

// Limits on how much of the wait-for forest one page shows. The rest is reachable through links.
const (
	maxRoots    = 5
	maxChildren = 5
	maxDepth    = 3
	maxShown    = 40
)

type waitList struct {
	Waiting, Roots int
	Partial        bool // more keys have waiters than a snapshot reads
	Trees          []*waitNode
	Graph          graph
	Pager          pager
}

// waitNode is a waiter with the part of its subtree that the page shows.
type waitNode struct {
	*waiter
	For      string         // time since waiter.Since, formatted
	Status   *statusSummary // set only for a root whose transaction could be read
	Children []*waitNode
	More     int // number of omitted children and their descendants
}

func readWaits(ctx context.Context, v *pageRequest) (view, error) {
	s, err := v.snapshotWith("waits")
	if err != nil {
		return view{}, err
	}
	f := forestOf(s.Waits.Locks)
	roots, widest := f.roots, maxChildren
	if service := v.Query.Get("service"); service != "" {
		roots = slices.DeleteFunc(roots, func(w *waiter) bool { return !w.waitsAt(service, v.Query.Get("key")) })
	}
	d := &waitList{Partial: s.Waits.NextPageToken != ""}
	if id := v.Query.Get("behind"); id == "" {
		d.Roots = len(roots)
		for _, w := range roots {
			d.Waiting += w.Behind
			if w.Lock != nil {
				d.Waiting++
			}
		}
		roots, d.Pager, err = pageOf(v, roots, maxRoots, "top blockers first")
	} else if w := f.byID[id]; w != nil && w.Behind > 0 {
		roots, widest, d.Roots, d.Waiting = []*waiter{w}, rowsPerPage, 1, w.Behind
		w.children, d.Pager, err = pageOf(v, w.children, widest, "directly blocked by it")
	} else {
		roots = nil
	}
	if err != nil {
		return view{}, err
	}
	d.Trees = v.prune(roots, widest)
	for _, root := range d.Trees {
		if t, err := v.api.Transaction(ctx, root.ID); err == nil { // the tree is useful even if this fails
			root.Status = new(summarizeStatus(&t))
		}
	}
	d.Graph = graphOf(d.Trees)
	return view{Title: "Lock waits", Data: d}, nil
}

// prune selects the waiters to show. It goes breadth first, so that the first tree cannot fill the page.
func (v *pageRequest) prune(roots []*waiter, maxWidth int) (trees []*waitNode) {
	budget := maxShown
	show := func(w *waiter) *waitNode {
		budget--
		return &waitNode{waiter: w, For: formatDuration(v.Now.Sub(w.Since))}
	}
	for _, w := range roots {
		trees = append(trees, show(w))
	}
	for depth, layer := 1, trees; len(layer) > 0; depth++ {
		var next []*waitNode
		for _, t := range layer {
			for i, c := range t.children {
				if i < maxWidth && depth <= maxDepth && budget > 0 {
					t.Children = append(t.Children, show(c))
				} else {
					t.More += 1 + c.Behind
				}
			}
			next = append(next, t.Children...)
		}
		layer = next
	}
	return trees
}
