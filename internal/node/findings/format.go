package findings

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

const day = 24 * time.Hour

// FormatDuration formats a duration for a finding: in a single unit, or in hours and minutes if it is between an hour
// and two days.
func FormatDuration(d time.Duration) string {
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%d s", max(d/time.Second, 1))
	case d < time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d >= 2*day:
		return fmt.Sprintf("%d days", d/day)
	case d%time.Hour < time.Minute:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d h %d min", d/time.Hour, d%time.Hour/time.Minute)
}

func (s *Snapshot) age(since time.Time) string { return FormatDuration(s.At.Sub(since)) }

func plural(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

func count(n int, thing string) string { return fmt.Sprintf("%d %s", n, plural(n, thing, thing+"s")) }

// joinNames joins names as in "a, b and c". After the first few, it only counts the rest.
func joinNames(names []string) string {
	const most = 5
	switch n := len(names); {
	case n < 2:
		return strings.Join(names, "")
	case n > most:
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), n-most)
	default:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
}

func formatBytes(bytes uint64) string {
	if bytes < 1<<30 {
		return fmt.Sprintf("%d MiB", bytes>>20)
	}
	return fmt.Sprintf("%.1f GiB", float64(bytes)/(1<<30))
}

// transactions returns a consequence for n transactions. one and many are the singular and plural of the verb.
func transactions(n int, one, many, rest string, f Filter) Affected {
	return Affected{Count: n, What: count(n, "transaction"), Text: plural(n, one, many) + " " + rest, Filter: f}
}

// lowerBoundIfMore marks the count as a lower bound if the list has a next page.
func (a Affected) lowerBoundIfMore(next string) Affected {
	if next != "" {
		a.What = "At least " + a.What
	}
	return a
}

const needsOperator = "This will not clear on its own."

func formatRate(perSecond float64) string {
	return strconv.FormatFloat(perSecond, 'f', -1, 64) + " a second"
}
