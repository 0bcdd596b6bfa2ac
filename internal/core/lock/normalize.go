package lock

import (
	"cmp"
	"slices"
)

// Need is one entry of a lock set: a node and the mode in which it is needed. Key is the node's full path,
// "service" or "service/segment/...".
type Need struct {
	Key  string `json:"Key"`
	Mode Mode   `json:"Mode"`
}

func (n Need) compareKey(key string) int { return cmp.Compare(n.Key, key) }

// Normalize turns needs into the set that Claim takes. It adds an intention lock for every ancestor, lists each
// node once in the weakest mode that covers all its uses, and omits what a lock on an ancestor already grants.
// The result is in canonical order: byte order of keys, so an ancestor precedes its descendants. Normalize is
// idempotent and does not modify its argument.
func Normalize(needs []Need) []Need {
	all := make([]Need, 0, 3*len(needs))
	for _, n := range needs {
		all = append(all, n)
		for up, ok := parent(n.Key); ok; up, ok = parent(up) {
			all = append(all, Need{Key: up, Mode: n.Mode.intention()})
		}
	}
	slices.SortFunc(all, func(a, b Need) int { return cmp.Compare(a.Key, b.Key) })
	set := all[:0]
	for _, n := range all {
		if last := len(set) - 1; last >= 0 && set[last].Key == n.Key {
			set[last].Mode = Join(set[last].Mode, n.Mode)
		} else {
			set = append(set, n)
		}
	}

	// cover[i] is the Join of the modes of node i and its ancestors. It determines which locks on the descendants of
	// node i are redundant. Subtrees are not contiguous in byte order ("a", "a-b", "a/c"), so a node's parent is found
	// by binary search. The parent is always in the set, and precedes its children.
	cover := make([]Mode, len(set))
	needed := make([]bool, len(set))
	for i, n := range set {
		cover[i] = n.Mode
		needed[i] = true
		up, ok := parent(n.Key)
		if !ok {
			continue
		}
		above, _ := slices.BinarySearchFunc(set[:i], up, Need.compareKey)
		cover[i] = Join(cover[above], n.Mode)
		set[i].Mode, needed[i] = n.Mode.below(cover[above])
	}
	kept := set[:0]
	for i, n := range set {
		if needed[i] {
			kept = append(kept, n)
		}
	}
	return kept
}
