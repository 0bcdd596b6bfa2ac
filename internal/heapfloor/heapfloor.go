// Package heapfloor makes the garbage collector wait until the heap has reached a minimum size.
package heapfloor

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// Node is the size that the heap may reach before a collection, however little of it is live. Without
// it, a node with few transactions would collect a few MiB of garbage many times a second. A node that
// retains 100,000 transactions reaches this size anyway.
const Node = 192 << 20

// Agent is the same for an agent, which must stay small.
const Agent = 32 << 20

// largeHeap is the live heap above which it may no longer double, so that a full outbox fits in 1 GiB.
const largeHeap = 256 << 20

// minLiveHeap is the smallest live heap that gcPercent assumes. It caps GOGC for a nearly empty heap.
const minLiveHeap = 8 << 20

// gcPercent returns the GOGC value for the given live heap in bytes. At or above half of the floor, it is
// Go's default of 100. Above largeHeap it falls to 40.
func gcPercent(floor, live uint64) int {
	if live > largeHeap {
		return int(max(40, largeHeap*100/live))
	}
	return int(max(200, floor*100/max(live, minLiveHeap))) - 100
}

// Keep adjusts GOGC to maintain a floor, in bytes, until ctx is done, unless the environment sets GOGC.
func Keep(ctx context.Context, floor uint64) {
	if os.Getenv("GOGC") != "" {
		return
	}
	const every = 200 * time.Millisecond // limits the overshoot of a fast-growing heap
	tick := time.NewTicker(every)
	defer tick.Stop()
	set := 100
	defer func() { debug.SetGCPercent(100) }()
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for {
		metrics.Read(sample)
		if sample[0].Value.Kind() != metrics.KindUint64 {
			return // this Go version lacks the metric
		}
		if want := gcPercent(floor, sample[0].Value.Uint64()); want != set { // SetGCPercent stops the world for microseconds
			debug.SetGCPercent(want)
			set = want
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}
