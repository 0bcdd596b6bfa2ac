package rest

import (
	"encoding/json/v2"
	"testing"
	"time"
)

func TestDurationsAcceptDaysButAreWrittenWithoutThem(t *testing.T) {
	for text, want := range map[string]time.Duration{`"30d"`: 720 * time.Hour, `"1d12h"`: 36 * time.Hour, `"7 days"`: 168 * time.Hour, `"-1s"`: -time.Second} {
		var d Duration
		if err := json.Unmarshal([]byte(text), &d); err != nil || d != DurationOf(want) {
			t.Errorf("%s: %v, %v", text, d, err)
		}
		if written, err := json.Marshal(d); err != nil || string(written) != `"`+want.String()+`"` { // older nodes know no days
			t.Errorf("%s is written as %s, %v", text, written, err)
		}
	}
	for _, text := range []string{"", "30", "6M", "6 months", "1,500s", "99999999d"} {
		if d, err := ParseDuration(text); err == nil {
			t.Errorf("%q is read as %v", text, d)
		}
	}
}
