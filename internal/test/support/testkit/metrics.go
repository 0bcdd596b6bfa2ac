package testkit

import (
	"strconv"
	"strings"
	"testing"
)

// Metric returns the sum of a metric's series in text, which is in Prometheus's text format, without timestamps.
// Only the series that contain all of labels count. It ends the test if there is none.
//
//	testkit.Metric(t, testkit.Get(t, url+"/metrics"), "assent_agent_prepared", `service="bank"`)
func Metric(t testing.TB, text, name string, labels ...string) float64 {
	t.Helper()
	sum, found := LookupMetric(text, name, labels...)
	if !found {
		t.Fatalf("there is no metric %s %s in %.200q", name, labels, text)
	}
	return sum
}

// LookupMetric is like Metric, for series that need not exist.
func LookupMetric(text, name string, labels ...string) (sum float64, found bool) {
	for line := range strings.Lines(text) {
		named := strings.HasPrefix(line, name+" ") || strings.HasPrefix(line, name+"{")
		if !named || !containsAll(line, labels) {
			continue
		}
		fields := strings.Fields(line)
		value, err := strconv.ParseFloat(fields[len(fields)-1], 64)
		if err != nil {
			return 0, false
		}
		sum += value
		found = true
	}
	return sum, found
}
