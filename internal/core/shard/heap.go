package shard

import "slices"

// heapOrder orders the items of an indexedHeap, and says where each keeps its position.
type heapOrder[T any] interface {
	less(a, b T) bool
	index(item T) *int
}

// indexedHeap implements heap.Interface for items that know their position, and so can be removed.
type indexedHeap[T any, O heapOrder[T]] struct {
	items []T
	order O
}

// Len implements heap.Interface.
func (h *indexedHeap[T, O]) Len() int { return len(h.items) }

// Less implements heap.Interface.
func (h *indexedHeap[T, O]) Less(i, j int) bool { return h.order.less(h.items[i], h.items[j]) }

// Swap implements heap.Interface.
func (h *indexedHeap[T, O]) Swap(i, j int) {
	h.items[i], h.items[j] = h.items[j], h.items[i]
	*h.order.index(h.items[i]), *h.order.index(h.items[j]) = i, j
}

// Push implements heap.Interface.
func (h *indexedHeap[T, O]) Push(x any) {
	item := x.(T) //nolint:forcetypeassert // heap.Push is only given a T
	*h.order.index(item) = len(h.items)
	h.items = append(h.items, item)
}

// Pop implements heap.Interface.
func (h *indexedHeap[T, O]) Pop() any {
	last := len(h.items) - 1
	item := h.items[last]
	h.items = slices.Delete(h.items, last, last+1)
	return item
}
