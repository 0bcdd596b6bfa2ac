package driver

import (
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestServiceWithAnEventReplacesOnlyAnIdleOne(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		vec := prometheus.NewCounterVec(prometheus.CounterOpts{Name: "events"}, []string{"service"})
		reg := prometheus.NewRegistry()
		reg.MustRegister(vec)
		expect := func(want map[string]float64) {
			t.Helper()
			families, err := reg.Gather()
			if err != nil {
				t.Fatal(err)
			}
			got := map[string]float64{}
			for _, m := range families[0].GetMetric() {
				got[m.GetLabel()[0].GetValue()] = m.GetCounter().GetValue()
			}
			if !maps.Equal(got, want) {
				t.Fatalf("got %v, want %v", got, want)
			}
		}
		s := newServiceSeries(vec, 2)
		s.show("a")
		s.show("b")
		s.show("c")
		expect(map[string]float64{"a": 0, "b": 0})

		s.with("b").Inc()
		s.with("c").Inc()
		s.with("d").Inc()
		expect(map[string]float64{"b": 1, "c": 1, otherServices: 1})

		time.Sleep(keepNamedFor)
		s.with("b").Inc()
		s.with("d").Inc()
		expect(map[string]float64{"b": 2, "d": 1, otherServices: 1})

		s.forget("b")
		s.with("a").Inc()
		expect(map[string]float64{"a": 1, "d": 1, otherServices: 1})
	})
}

func TestCommonTroubleDoesNotHideARareOne(t *testing.T) {
	service := func(name string, failing, owed, orphans float64) *serviceGauges {
		return &serviceGauges{name: name, blocking: failing > 0 && owed > 0, readings: []reading{{value: failing}, {value: owed}, {value: orphans}}}
	}
	var all []*serviceGauges
	for i := range maxShownServices {
		all = append(all, service("abandoned"+strconv.Itoa(i), 86400, 0, 0), service("busy"+strconv.Itoa(i), 0, 50, 0))
	}
	rare := []*serviceGauges{service("down", 40, 1, 0), service("orphaned", 0, 0, 1), service("busiest", 0, 51, 0)}
	shown := worstServices(slices.Concat(all, rare))
	if len(shown) != maxShownServices {
		t.Errorf("%d services are shown", len(shown))
	}
	for _, s := range rare {
		if !slices.Contains(shown, s) {
			t.Errorf("%s is not shown", s.name)
		}
	}
}
