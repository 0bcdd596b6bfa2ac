package driver

import (
	"container/list"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	// maxShownServices is the number of services that a counter or gauge names.
	maxShownServices = 1000
	// maxTimedServices is the same for a histogram, which has a series for each bucket.
	maxTimedServices = 200
	// otherServices is the label of all further services. It is not a valid name.
	otherServices = "(other)"
	// keepNamedFor is how long a service keeps its series after an event. It exceeds the ranges in the alert rules.
	keepNamedFor = 5 * time.Minute
)

// metricVec is a vector of counters or histograms, whose first label is the service.
type metricVec[M any] interface {
	WithLabelValues(values ...string) M
	DeletePartialMatch(labels prometheus.Labels) int
}

// serviceSeries bounds the number of services in one metric. At the limit, a service with an event replaces one that
// has had none lately. Each metric chooses for itself, so healthy services never crowd a counter of failures.
type serviceSeries[M any] struct {
	vec   metricVec[M]
	limit int

	mu    sync.Mutex // also held while series are created, so that a replaced service leaves none behind
	named map[string]*list.Element
	byUse list.List // of *namedService, least recently used first
}

type namedService struct {
	name string
	used time.Time // zero before its first event
}

type serviceCounter = serviceSeries[prometheus.Counter]

func newServiceSeries[M any](vec metricVec[M], limit int) *serviceSeries[M] {
	return &serviceSeries[M]{vec: vec, limit: limit, named: map[string]*list.Element{}}
}

// with returns the series that records an event. The first label is the service, and may be overwritten.
func (s *serviceSeries[M]) with(labels ...string) M {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.use(labels[0]) {
		labels[0] = otherServices
	}
	return s.vec.WithLabelValues(labels...)
}

// use records that a service has an event, and reports whether the metric names it.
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
