package driver

import (
	"container/list"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// maxShownServices limits how many services get their own series in one counter or gauge.
	maxShownServices = 1000
	// maxTimedServices limits how many services get their own series in a histogram. The limit is lower, because a
	// histogram has a series for each bucket.
	maxTimedServices = 200
	// otherServices is the label that the services beyond the limit share. No real service can have this name.
	otherServices = "(other)"
	// keepNamedFor is the minimum time for which a service keeps its own series after its latest event. It is longer
	// than the time ranges that the alert rules query.
	keepNamedFor = 5 * time.Minute
)

// metricVec is a vector of counters or histograms, whose first label is the service.
type metricVec[M any] interface {
	WithLabelValues(values ...string) M
	DeletePartialMatch(labels prometheus.Labels) int
}

// serviceSeries bounds the number of services that have their own series in one metric. At the limit, a service with a
// new event replaces a service that has had no event for keepNamedFor. Each metric has its own set of services, so busy
// but healthy services never displace failing ones from a counter of failures.
type serviceSeries[M any] struct {
	vec   metricVec[M]
	limit int

	mu    sync.Mutex // also held while a series is created, so that none is created for a service that was just evicted
	named map[string]*list.Element
	byUse list.List // of *namedService, least recently used first
}

type namedService struct {
	name string
	used time.Time // the time of the service's latest event; zero before the first
}

type serviceCounter = serviceSeries[prometheus.Counter]

func newServiceSeries[M any](vec metricVec[M], limit int) *serviceSeries[M] {
	return &serviceSeries[M]{vec: vec, limit: limit, named: map[string]*list.Element{}}
}

// with returns the series in which to record an event. labels[0] is the service. It is overwritten with otherServices
// if the metric has no room for the service.
func (s *serviceSeries[M]) with(labels ...string) M {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.use(labels[0]) {
		labels[0] = otherServices
	}
	return s.vec.WithLabelValues(labels...)
}

// use records that a service has an event, and reports whether the service gets its own series.
func (s *serviceSeries[M]) use(service string) bool {
	now := time.Now()
	e := s.place(service)
	if e == nil {
		idlest := s.byUse.Front().Value.(*namedService)
		if now.Sub(idlest.used) < keepNamedFor {
			return false
		}
		s.drop(idlest.name)
		e = s.place(service)
	}
	e.Value.(*namedService).used = now
	s.byUse.MoveToBack(e)
	return true
}

// place finds or adds a service's element of byUse. It returns nil if there is no room.
func (s *serviceSeries[M]) place(service string) *list.Element {
	e := s.named[service]
	if e == nil && len(s.named) < s.limit {
		e = s.byUse.PushFront(&namedService{name: service})
		s.named[service] = e
	}
	return e
}

// show creates a series before its first event, if there is room. The first label is the service.
func (s *serviceSeries[M]) show(labels ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.place(labels[0]) != nil {
		s.vec.WithLabelValues(labels...)
	}
}

// forget deletes the series of a service.
func (s *serviceSeries[M]) forget(service string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop(service)
}

func (s *serviceSeries[M]) drop(service string) {
	if e := s.named[service]; e != nil {
		s.byUse.Remove(e)
		delete(s.named, service)
		s.vec.DeletePartialMatch(prometheus.Labels{"service": service})
	}
}
