package txn

import (
	"slices"
	"sort"
)

// A span is an inclusive range of numbers. A list of spans is sorted, and no two overlap or are adjacent.
type span struct{ from, to uint64 }

// firstSpanAfter returns the index of the first span that starts after n.
func firstSpanAfter(list []span, n uint64) int {
	return sort.Search(len(list), func(i int) bool { return list[i].from > n })
}

func isIn(list []span, n uint64) bool {
	at := firstSpanAfter(list, n)
	return at > 0 && n <= list[at-1].to
}

// addTo adds n to the list, merging spans that become adjacent.
func addTo(list []span, n uint64) []span {
	at := firstSpanAfter(list, n)
	below := at > 0 && n <= list[at-1].to+1
	above := at < len(list) && n+1 == list[at].from
	switch {
	case below && above:
		list[at-1].to = list[at].to
		return slices.Delete(list, at, at+1)
	case below:
		list[at-1].to = max(list[at-1].to, n)
	case above:
		list[at].from = n
	default:
		return slices.Insert(list, at, span{n, n})
	}
	return list
}

func appendSpans(dst []byte, list []span) []byte {
	dst = uv(dst, uint64(len(list)))
	for _, p := range list {
		dst = uv(uv(dst, p.from), p.to)
	}
	return dst
}

func (r *reader) spans(what string) (list []span) {
	for n := r.length(what); n > 0 && r.err == nil; n-- {
		p := span{r.uint(), r.uint()}
		if p.to < p.from || len(list) > 0 && p.from <= list[len(list)-1].to {
			r.fail(what + " out of order")
			return nil
		}
		list = append(list, p)
	}
	return list
}
