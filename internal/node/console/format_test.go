//go:build integration

package console

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestAgesIncludeTimestamp(t *testing.T) {
	now := time.Date(2026, 3, 14, 0, 30, 0, 0, time.UTC).In(time.FixedZone("west", -5*60*60))
	v, tags := &pageRequest{Now: now}, regexp.MustCompile(`<.*?>`)
	for want, html := range map[string]string{
		"14 min ago 00:16:00 UTC":            string(v.Ago(now.Add(-14 * time.Minute))),
		"31 min ago 2026-03-13 23:59:00 UTC": string(v.Ago(now.Add(-31 * time.Minute))),
		"5 s since 00:29:55 UTC":             string(v.Since(now.Add(-5 * time.Second))),
		"in 6 s":                             string(v.In(now.Add(6 * time.Second))),
		"in 2 min 00:32:00 UTC":              string(v.In(now.Add(2 * time.Minute))),
		"-":                                  string(v.Ago(time.Time{})),
	} {
		if got := strings.ReplaceAll(tags.ReplaceAllString(html, ""), "\u00a0", " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRowNamesTheServiceInTrouble(t *testing.T) {
	tx := wire.Transaction{State: "aborted", Abort: &wire.Abort{Reason: reason.Timeout, Service: "z"}}
	for _, name := range []string{"z", "d", "c", "b", "a"} {
		tx.Branches = append(tx.Branches, wire.Branch{Service: name, State: "rolled_back"})
	}
	describe := func() string {
		s := summarizeStatus(&tx)
		return s.Why + "; " + strings.Join(s.Troubled(), ", ") + "; " + s.OtherServices()
	}
	if got, want := describe(), "Aborted: it timed out at z; z; a, b and 2 more"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	tx.State, tx.Branches[1].State, tx.Branches[1].LastError = "aborting", "rolling_back", "status 503"
	if got, want := describe(), "Aborted, but d has not acknowledged it; d; a, b and 2 more"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
