package flow

// fifo is a slice-backed queue. It releases its memory when it becomes empty.
type fifo[T any] struct {
	items []T
	head  int
}

func (f *fifo[T]) len() int { return len(f.items) - f.head }

func (f *fifo[T]) first() T { return f.items[f.head] }

func (f *fifo[T]) push(item T) {
	if f.head > len(f.items)/2 {
		n := copy(f.items, f.items[f.head:])
		clear(f.items[n:])
		f.items, f.head = f.items[:n], 0
	}
	f.items = append(f.items, item)
}

func (f *fifo[T]) pop() T {
	item := f.first()
	clear(f.items[f.head : f.head+1])
	f.head++
	if f.head == len(f.items) {
		*f = fifo[T]{}
	}
	return item
}
