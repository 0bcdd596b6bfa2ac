package input

import (
	"testing"
	"time"
)

func TestMomentParsesAbsoluteAndRelativeTimes(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"2026-03-01T14:00:00Z":      "2026-03-01T14:00:00Z",
		"2026-03-01t14:00:00.25z":   "2026-03-01T14:00:00.25Z",
		"2026-03-01T14:00:00+01:00": "2026-03-01T13:00:00Z",
		"2026-03-01T14:00:00 01:00": "2026-03-01T13:00:00Z",
		"2026-03-01 14:00 -0530":    "2026-03-01T19:30:00Z",
		"2026-03-01 14:00":          "2026-03-01T14:00:00Z",
		"2026-03-01 14:00:07 UTC":   "2026-03-01T14:00:07Z",
		` "2026-03-01" `:            "2026-03-01T00:00:00Z",
		"48h":                       "2026-03-08T12:00:00Z",
		"7d ago":                    "2026-03-03T12:00:00Z",
		"Now":                       "2026-03-10T12:00:00Z",

		"": "", "yesterday": "", "48": "", "-1h": "", "2026-02-30": "", "2026-03-01T25:00": "", "03/01/2026": "", "2026-03-01T14:00 CET": "",
	} {
		got, err := Moment(text, now)
		if (err != nil) != (want == "") || err == nil && got.Format(time.RFC3339Nano) != want {
			t.Errorf("%q: got %v, %v; want %q", text, got, err, want)
		}
	}
}
