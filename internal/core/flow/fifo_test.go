package flow

import "testing"

func TestFIFO(t *testing.T) {
	var f fifo[int]
	next, want := 0, 0
	pop := func(n int) {
		for range n {
			if got := f.pop(); got != want {
				t.Fatalf("popped %d, want %d", got, want)
			}
			want++
		}
	}
	for round := range 1000 {
		for range round % 7 {
			f.push(next)
			next++
		}
		pop(min(round%5, f.len()))
		if f.len() != next-want {
			t.Fatalf("length %d, want %d", f.len(), next-want)
		}
	}
	pop(f.len())
}
