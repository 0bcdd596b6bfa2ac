package server

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// meters counts requests by protocol (rest or grpc), method (the RPC name for both protocols) and code (OK
// or a reason).
type meters struct {
	requests   *prometheus.CounterVec
	seconds    *prometheus.HistogramVec
	batchLines prometheus.Histogram
	onReject   func(reason.Code)
}

func newMeters(reg prometheus.Registerer, onReject func(reason.Code), s *Server) (*meters, error) {
	m := &meters{
		onReject: onReject,
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "assent_api_requests_total", Help: "Requests completed, by protocol, method and code (OK or a reason).",
		}, []string{"protocol", "method", "code"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "assent_api_request_seconds", Help: "Time from handling a request's first byte to its response.",
			Buckets: prometheus.ExponentialBuckets(0.00025, 2, 18), // 0.25 ms to 33 s
		}, []string{"protocol", "method"}),
		batchLines: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "assent_api_batch_lines", Help: "Submissions in each batch.", Buckets: prometheus.ExponentialBuckets(1, 4, 6),
		}),
	}
	inFlight := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_api_requests_in_flight", Help: "Requests in progress.",
	}, func() float64 { return float64(s.admission.requests.Load()) })
	held := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_api_request_bytes_in_flight", Help: "Bytes in the bodies of requests in progress.",
	}, func() float64 { return float64(s.admission.bytes.Load()) })
	unread := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_api_answer_bytes_in_flight", Help: "Bytes in large responses that clients have not read yet.",
	}, func() float64 { return float64(s.responses.readBytes.Load() + s.responses.writeBytes.Load()) })
	connections := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_api_connections", Help: "Open client connections.",
	}, func() float64 { return float64(s.connections.Open()) })
	connectionLimit := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "assent_api_connections_limit", Help: "Maximum number of client connections.",
	}, func() float64 { return float64(s.connections.Max()) })
	var errs []error
	for _, c := range []prometheus.Collector{m.requests, m.seconds, m.batchLines, inFlight, held, unread, connections, connectionLimit} {
		errs = append(errs, reg.Register(c))
	}
	return m, errors.Join(errs...)
}

// meter holds the metrics of one method. The counter for success is looked up once, in advance.
type meter struct {
	requests *prometheus.CounterVec
	ok       prometheus.Counter
	seconds  prometheus.Observer
	onReject func(reason.Code)
}

func (m *meters) of(protocol, method string) *meter {
	requests := m.requests.MustCurryWith(prometheus.Labels{"protocol": protocol, "method": method})
	return &meter{
		requests: requests,
		ok:       requests.WithLabelValues("OK"),
		seconds:  m.seconds.WithLabelValues(protocol, method),
		onReject: m.onReject,
	}
}

func (m *meter) done(since time.Time, p *problem) {
	m.seconds.Observe(time.Since(since).Seconds())
	if p == nil {
		m.ok.Inc()
		return
	}
	code := p.err.Code
	if _, known := wireCodes[code]; !known {
		code = reason.Internal
	}
	m.requests.WithLabelValues(string(code)).Inc()
	if m.onReject != nil && !p.abandoned {
		m.onReject(code)
	}
}
