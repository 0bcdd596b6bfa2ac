package remote

import (
	"net/http"
	"strconv"
	"strings"
	"time"
)

// maxRetryAfter only keeps arithmetic from overflowing. The shard applies the real cap.
const maxRetryAfter = 365 * 24 * time.Hour

// retryAfter returns the delay that a response's Retry-After header requests, or zero. A date is
// measured from the response's Date if there is one, since the service's clock may differ from ours.
func retryAfter(h http.Header) time.Duration {
	value := h.Get("Retry-After")
	if value == "" {
		return 0
	}
	if strings.Trim(value, "0123456789.") == "" { // some rate limiters send fractions
		seconds, _ := strconv.ParseFloat(value, 64) // zero if malformed, infinite if too large
		return time.Duration(min(seconds, maxRetryAfter.Seconds()) * float64(time.Second))
	}
	until, ok := parseDate(value)
	if !ok {
		return 0
	}
	now, ok := parseDate(h.Get("Date"))
	if !ok {
		now = time.Now()
	}
	return min(max(until.Sub(now), 0), maxRetryAfter)
}

// parseDate reads an HTTP date, also with a numeric zone as mail libraries write it.
func parseDate(text string) (time.Time, bool) {
	t, err := http.ParseTime(text)
	if err != nil {
		t, err = time.Parse(time.RFC1123Z, text)
	}
	return t, err == nil
}
