// Package metrictest reads metrics from a Prometheus registry. It is separate from nodetest so that the packages that a
// node imports can use it in their own tests.
package metrictest

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Value is [testkit.Metric] for a registry. It ends the test if no series matches.
func Value(t testing.TB, registry prometheus.Gatherer, name string, labels ...string) float64 {
	t.Helper()
	return testkit.Metric(t, Text(t, registry), name, labels...)
}

// ValueOrZero is like Value, for series that need not exist yet.
func ValueOrZero(t testing.TB, registry prometheus.Gatherer, name string, labels ...string) float64 {
	t.Helper()
	sum, _ := testkit.LookupMetric(Text(t, registry), name, labels...)
	return sum
}

// Text returns the registry's metrics in the text format.
func Text(t testing.TB, registry prometheus.Gatherer) string {
	t.Helper()
	w := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if w.Code != http.StatusOK {
		t.Fatal(w.Body)
	}
	return w.Body.String()
}
