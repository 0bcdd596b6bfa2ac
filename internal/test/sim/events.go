package sim

import "fmt"

// Events is the event queue of a run and its only clock. Events that are due at the same time run in the
// order in which they were scheduled, which keeps the run deterministic.
type Events struct {
	nowUs int64
	heap  []event // binary min-heap; the next event is first
	made  uint64
	taken uint64
	trace uint64
}

// maxEvents is the number of events after which a run is assumed to be livelocked, and fails.
const maxEvents = 20_000_000

type event struct {
	atUs int64
	seq  uint64
	do   func()
}

func (e *event) before(o *event) bool { return e.atUs < o.atUs || e.atUs == o.atUs && e.seq < o.seq }

// NowUs returns the virtual time since the start of the run, in microseconds.
func (e *Events) NowUs() int64 { return e.nowUs }

// Made returns the number of events scheduled so far.
func (e *Events) Made() uint64 { return e.made }

// Taken returns the number of events executed so far.
func (e *Events) Taken() uint64 { return e.taken }

// At schedules do to run after delayUs microseconds.
func (e *Events) At(delayUs int64, do func()) {
	e.made++
	e.push(event{atUs: e.nowUs + max(delayUs, 0), seq: e.made, do: do})
}

// Next runs the next event. It returns false if the queue is empty.
func (e *Events) Next() bool {
	if len(e.heap) == 0 {
		return false
	}
	e.taken++
	if e.taken > maxEvents {
		panic(broken(fmt.Sprintf("more than %d events: probable livelock", maxEvents)))
	}
	next := e.pop()
	e.nowUs = next.atUs
	e.Mix(uint64(next.atUs))
	next.do()
	return true
}

// RunUntil runs all events that are due by atUs and advances the clock to that time.
func (e *Events) RunUntil(atUs int64) {
	for len(e.heap) > 0 && e.heap[0].atUs <= atUs {
		e.Next()
	}
	e.nowUs = max(e.nowUs, atUs)
}

// Mix adds v to the run's trace hash, which also covers the time of every event. The hash reveals
// differences between two runs of the same seed.
func (e *Events) Mix(v uint64) { e.trace = (e.trace ^ v) * 1099511628211 }

func (e *Events) push(v event) {
	e.heap = append(e.heap, v)
	a := e.heap
	for i := len(a) - 1; i > 0; {
		up := (i - 1) / 2
		if !a[i].before(&a[up]) {
			return
		}
		a[i], a[up] = a[up], a[i]
		i = up
	}
}

func (e *Events) pop() event {
	a := e.heap
	first, last := a[0], len(a)-1
	a[0], a[last] = a[last], event{}
	a = a[:last]
	e.heap = a
	for i := 0; ; {
		l := 2*i + 1
		if l >= last {
			return first
		}
		if r := l + 1; r < last && a[r].before(&a[l]) {
			l = r
		}
		if !a[l].before(&a[i]) {
			return first
		}
		a[i], a[l] = a[l], a[i]
		i = l
	}
}
