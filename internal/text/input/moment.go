package input

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

// calendarTime matches a date, an optional time of day and an optional zone. The sign of the zone may be a
// space, because that is what a "+" becomes in a query that was not escaped.
var calendarTime = regexp.MustCompile(`^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:\d\d(?:[.,]\d+)?)?(?: ?(?:Z|UTC)| ?([-+ ])(\d\d):?(\d\d))?)?$`)

// Moment parses a time such as 2026-03-01T14:00:00+01:00, a date, "now", or an age such as 48h, which counts back
// from now. A date, or a time without a zone, is in UTC.
func Moment(s string, now time.Time) (time.Time, error) {
	s = Value(s)
	if m := calendarTime.FindStringSubmatch(strings.ToUpper(s)); m != nil {
		clock, zone := m[2]+m[3], "Z"
		clock += "00:00:00"[min(len(clock), len("00:00:00")):]
		if m[4] != "" {
			zone = strings.Replace(m[4], " ", "+", 1) + m[5] + ":" + m[6]
		}
		t, err := time.Parse(time.RFC3339Nano, m[1]+"T"+clock+zone)
		if err != nil {
			return time.Time{}, fmt.Errorf("%.60q is not a time that exists", s)
		}
		return t.UTC(), nil
	}
	if strings.EqualFold(s, "now") {
		return now, nil
	}
	age, err := Duration(strings.TrimSuffix(s, " ago"))
	switch {
	case err != nil:
		return time.Time{}, fmt.Errorf("%.60q is neither a time nor an age", s)
	case age < 0:
		return time.Time{}, fmt.Errorf("the age %.60q is negative", s)
	}
	return now.Add(-age), nil
}
