package driver_test

import (
	"fmt"
	"net/http"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/metrictest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func numbered(n int) string { return fmt.Sprintf("s%05d", n) }

// forServices calls do concurrently with the names of the services from one number up to another.
func (s *system) forServices(from, to int, do func(name string) error) {
	s.t.Helper()
	const workers = 100
	var wg sync.WaitGroup
	for first := range workers {
		wg.Go(func() {
			for n := from + first; n < to; n += workers {
				if err := do(numbered(n)); err != nil {
					s.t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	if s.t.Failed() {
		s.t.FailNow()
	}
}

func (s *system) registerMany(f *fake, from, to int) {
	s.t.Helper()
	s.forServices(from, to, func(name string) error {
		_, err := s.driver.PutService(s.t.Context(), wire.ServiceSpec{Name: name, PrepareURL: f.srv.URL, CommitURL: f.srv.URL, RollbackURL: f.srv.URL})
		return err
	})
}

func TestRegistrationCostsAboutTheSameWithTenTimesTheServices(t *testing.T) {
	s, f := start(t, nil), newFake(t, "bank")
	// Noise only adds to a sample. It comes from the node's periodic work, and from the race detector, which
	// makes sync.Pool drop buffers at random.
	fewestBytes := func() uint64 {
		samples := make([]uint64, 50)
		for i := range samples {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			s.register(f, func(spec *wire.ServiceSpec) { spec.MaxInFlight = 1 + i })
			runtime.ReadMemStats(&after)
			samples[i] = after.TotalAlloc - before.TotalAlloc
		}
		return slices.Min(samples)
	}
	s.registerMany(f, 0, 500)
	few := fewestBytes()
	s.registerMany(f, 500, 5000)
	if many := fewestBytes(); many > 2*few {
		t.Errorf("a registration allocates %d bytes with 500 services, and %d with 5,000", few, many)
	}

	s.close()
	s.open()
	if list, err := s.driver.ServicesAt(t.Context(), ""); err != nil || len(list) != 5001 {
		t.Errorf("after a restart: %d services, %v", len(list), err)
	}
}

// byService returns the values of all metrics that have a service label, summed over their other labels. The value
// of a histogram is its count.
func (o *observed) byService() map[string]map[string]float64 {
	o.t.Helper()
	families, err := o.reg.Gather()
	if err != nil {
		o.t.Fatal(err)
	}
	all := map[string]map[string]float64{}
	for _, f := range families {
		values := map[string]float64{}
		for _, m := range f.GetMetric() {
			for _, l := range m.GetLabel() {
				if l.GetName() == "service" {
					values[l.GetValue()] += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
				}
			}
		}
		all[f.GetName()] = values
	}
	return all
}

// withServiceGauges repeats byService until the result has gauges of services. A scrape that takes too long omits them.
func (o *observed) withServiceGauges() (metrics map[string]map[string]float64) {
	o.t.Helper()
	testkit.Await(o.t, "a service has gauges", func() bool {
		metrics = o.byService()
		return len(metrics["assent_service_in_doubt"]) > 0
	})
	return metrics
}

func TestMetricsOfManyServicesAreBoundedAndNameTheOneThatFails(t *testing.T) {
	const services = 1100
	o := startObserved(t, 1)
	o.registerMany(newFake(t, "healthy"), 0, services)
	o.forServices(0, services, func(name string) error {
		// With the default timeout, a slow node would reject some of these as OVERLOADED.
		_, err := o.driver.Submit(t.Context(), wire.Submission{Operations: []wire.Operation{op(name, "")}, Wait: wire.WaitCompleted, Timeout: time.Hour})
		return err
	})
	metrics := o.byService()
	for name, values := range metrics {
		if len(values) > 1001 {
			t.Errorf("%s has series for %d services", name, len(values))
		}
	}
	calls := 0.0
	for _, n := range metrics["assent_call_seconds"] {
		calls += n
	}
	if keyless := metrictest.Value(o.t, o.reg, "assent_undeclared_key_operations_total"); keyless != services || calls < 2*services {
		t.Errorf("%v operations and %v calls are counted for %d transactions", keyless, calls, services)
	}

	broken := newFake(t, "warehouse")
	broken.script(func(phase string) (int, string) {
		if phase == "commit" {
			return http.StatusInternalServerError, ""
		}
		return http.StatusOK, testkit.Agree(phase)
	})
	o.register(broken, nil)
	o.submit(wire.Submission{Operations: []wire.Operation{op(broken.name, "k")}, Wait: wire.WaitDecided})
	testkit.Await(o.t, "the commit is retried", func() bool { return broken.count("commit") > 3 })
	metrics = o.withServiceGauges()
	for _, name := range []string{"service_in_doubt", "service_in_doubt_age_seconds", "call_retries_total"} {
		if metrics["assent_"+name][broken.name] == 0 {
			t.Errorf("%s does not show the failing service", name)
		}
	}
}
