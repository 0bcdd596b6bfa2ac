package publish

import (
	"fmt"
	"strconv"
	"time"
)

// A timestamp outside these years is most likely in the wrong unit. Kafka's retention would delete its record at once, or never.
const minYear, maxYear = 1971, 2261

// Timestamp parses a message's field "timestamp": a time with a zone, or milliseconds since 1970. It returns the zero
// time if the field is empty.
func Timestamp(field Scalar) (time.Time, error) {
	if field == "" {
		return time.Time{}, nil
	}
	at, _ := time.Parse(time.RFC3339, string(field)) // an error leaves the zero time, which is out of range
	if ms, err := strconv.ParseInt(string(field), 10, 64); err == nil {
		at = time.UnixMilli(ms)
	}
	if at.Year() < minYear || at.Year() > maxYear {
		return at, fmt.Errorf(
			`timestamp is %.64q: use a time from %d to %d, in milliseconds since 1970 or with a time zone, as in "2026-01-31T12:00:00Z"`,
			field, minYear, maxYear)
	}
	return at, nil
}
