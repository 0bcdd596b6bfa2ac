package flow

import "slices"

// HeapOrder orders the items of a Heap. Index returns the field in which an item stores its position in the heap.
type HeapOrder[T any] interface {
	Less(a, b T) bool
	Index(item T) *int
}

// Heap implements heap.Interface for items that know their position, and so can be removed.
type Heap[T any, O HeapOrder[T]] struct {
	Items []T
	order O
}

// Len implements heap.Interface.
func (h *Heap[T, O]) Len() int { return len(h.Items) }

// Less implements heap.Interface.
func (h *Heap[T, O]) Less(i, j int) bool { return h.order.Less(h.Items[i], h.Items[j]) }

// Swap implements heap.Interface.
func (h *Heap[T, O]) Swap(i, j int) {
	h.Items[i], h.Items[j] = h.Items[j], h.Items[i]
	*h.order.Index(h.Items[i]), *h.order.Index(h.Items[j]) = i, j
}

// Push implements heap.Interface.
func (h *Heap[T, O]) Push(x any) {
	item := x.(T) //nolint:forcetypeassert // heap.Push is only given a T
	*h.order.Index(item) = len(h.Items)
	h.Items = append(h.Items, item)
}

// Pop implements heap.Interface.
func (h *Heap[T, O]) Pop() any {
	last := len(h.Items) - 1
	item := h.Items[last]
	h.Items = slices.Delete(h.Items, last, last+1)
	return item
}
