package overload

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

const ms = time.Millisecond

func transfer(n int) []wire.Operation { return []wire.Operation{op("bank", n), op("stock", n)} }

func hotTransfer(n int) []wire.Operation { return []wire.Operation{op("stock", "hot"), op("bank", n)} }

func bookAndCharge(int) []wire.Operation {
	return []wire.Operation{taking(ms, action("stock", "book")), action("stock", "charge")}
}

func readAndWrite(n int) []wire.Operation {
	return []wire.Operation{taking(ms, op("stock", n)), op("stock", n)}
}

func saga(services ...string) operations {
	return func(int) (ops []wire.Operation) {
		for _, name := range services {
			ops = append(ops, action(name, "charge"))
		}
		return ops
	}
}

// bottleneck is a workload whose capacity, in commits a second, is limited by the service "stock".
type bottleneck struct {
	name                 string
	client               client
	workers, maxInFlight int
	work, finish         time.Duration
	capacity             float64
}

const (
	shedding  = "service responds with errors"
	cheapStep = "prepare after a cheap step"
)

var bottlenecks = []bottleneck{
	{"queue in the node", submits(transfer), 8, 16, 200 * ms, 100 * ms, 8 / 0.3},
	{"queue in both", submits(transfer), 8, 128, 200 * ms, 100 * ms, 8 / 0.3},
	{"queue in the service", submits(transfer), 8, 4096, 200 * ms, 100 * ms, 8 / 0.3},
	{shedding, submits(transfer), 8, 128, 200 * ms, 100 * ms, 8 / 0.3},
	{"steps", takesSteps(transfer), 8, 16, 100 * ms, 100 * ms, 8 / 0.3},
	{"steps queue in the service", takesSteps(transfer), 8, 128, 100 * ms, 100 * ms, 8 / 0.3},
	{cheapStep, takesSteps(readAndWrite), 8, 128, 200 * ms, 100 * ms, 8 / 0.3},
	{"sagas", submits(saga("bank", "stock", "bank")), 8, 16, 300 * ms, 300 * ms, 8 / 0.3},
	{"sagas queue in the service", submits(saga("bank", "stock", "bank")), 8, 128, 300 * ms, 300 * ms, 8 / 0.3},
	{"sagas return to the service", submits(saga("stock", "stock", "stock")), 8, 128, 100 * ms, 100 * ms, 8 / 0.3},
	{"sagas after a slow action", submits(saga("slow", "stock")), 8, 16, 300 * ms, 300 * ms, 8 / 0.3},
	{"sagas after a cheap action", submits(bookAndCharge), 8, 128, 300 * ms, 300 * ms, 8 / 0.3},
	{"hot key", submits(hotTransfer), 0, 128, 40 * ms, 40 * ms, 1 / 0.084},
	{"steps at a hot key", takesSteps(hotTransfer), 0, 128, 25 * ms, 25 * ms, 1 / 0.082},
}

func (b *bottleneck) start(t *testing.T, shards uint32) (*world, *service) {
	w := newWorld(t, shards)
	w.register("bank", &service{})
	w.register("slow", &service{work: time.Second, maxInFlight: 4096})
	return w, w.register("stock", &service{workers: b.workers, maxInFlight: b.maxInFlight, work: b.work, finish: b.finish, sheds: b.name == shedding})
}

func eachBottleneck(t *testing.T, test func(t *testing.T, b *bottleneck, w *world, stock *service)) {
	for _, b := range bottlenecks {
		for _, shards := range []uint32{1, 4} {
			t.Run(fmt.Sprintf("%s, %d shards", b.name, shards), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w, stock := b.start(t, shards)
					test(t, &b, w, stock)
				})
			})
		}
	}
}

func TestThreefoldLoadCommitsNearCapacity(t *testing.T) { testSustainedOverload(t, 3) }

func testSustainedOverload(t *testing.T, factor float64) {
	eachBottleneck(t, func(t *testing.T, b *bottleneck, w *world, _ *service) {
		from := 25.0
		if b.name == cheapStep && factor > 3 { // the service must first roll back every transaction that has had its step
			from = 40
		}
		l := w.offer(b.client, phase{60, factor * b.capacity})
		t.Logf("%v; latency up to %.1f s", l, l.slowest(40))
		if share := l.rate(from, 60) / b.capacity; share < 0.9 {
			t.Errorf("%.2f of the capacity commits", share)
		}
	})
}

func TestNormalLoadCommitsSoonAfterABurst(t *testing.T) {
	eachBottleneck(t, func(t *testing.T, b *bottleneck, w *world, _ *service) {
		normal := 0.7 * b.capacity
		l := w.offer(b.client, phase{5, normal}, phase{15, 3 * b.capacity}, phase{25, normal})
		t.Logf("%v; the last was sent %.1f s after the burst; latency up to %.1f s", l, l.lastFailure()-20, l.slowest(25))
		// Work that was accepted before the first transactions were late may wait for its whole timeout of 10 s. If some of
		// it has queued inside the service, it must then be undone.
		recovery := 10.0
		if b.workers > 0 && b.maxInFlight > 2*b.workers {
			recovery = 15
		}
		if failed := l.failures(20 + recovery); len(failed) > 0 {
			t.Errorf("failures from %.0f s after the burst: %v", recovery, failed)
		}
		if l.slowest(15+recovery) > 4 {
			t.Errorf("the burst's queue has not drained %.0f s after it", recovery-5)
		}
	})
}

func TestNormalLoadIsNotRejectedThroughAnInterruption(t *testing.T) {
	interruptions := map[string]func(w *world, s *service){
		"failover": func(w *world, _ *service) { w.failOver(1500 * ms) },
		"restart": func(_ *world, s *service) {
			s.change(func() { s.down = true })
			time.Sleep(2 * time.Second)
			s.change(func() { s.down = false })
		},
		"disk stall": func(w *world, _ *service) {
			w.disk <- struct{}{}
			w.byteCost.Store(1)
			time.Sleep(2 * time.Second)
			<-w.disk
		},
	}
	for name, interrupt := range interruptions {
		t.Run(name, func(t *testing.T) {
			eachBottleneck(t, func(t *testing.T, b *bottleneck, w *world, stock *service) {
				l := w.offer(b.client, phase{25, 0.7 * b.capacity})
				time.Sleep(10 * time.Second)
				interrupt(w, stock)
				if l.failures(0)[overloaded] > 0 || l.rate(15, 25) < 0.6*b.capacity {
					t.Error(l)
				}
			})
		})
	}
}
