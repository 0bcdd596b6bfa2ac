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
	service := func(name string, gauge int, value float64) *serviceValues {
		s := &serviceValues{name, make([]float64, len(serviceGauges))}
		s.values[gauge] = value
		return s
	}
	var all []*serviceValues
	for i := range maxShownServices {
		all = append(all, service("abandoned"+strconv.Itoa(i), 0, 86400), service("busy"+strconv.Itoa(i), 1, 50))
	}
	rare := []*serviceValues{service("rare", 2, 1), service("busiest", 1, 51)}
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
