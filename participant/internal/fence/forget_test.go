package fence

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

var home = protocol.Home{Shards: 1}

func idBefore(age time.Duration) string {
	return txnid.Floor(uint64(time.Now().Add(-age).UnixMilli())).String()
}

// rounds records the rounds of a Forgetter.
type rounds struct {
	Forgetter
	mu     sync.Mutex
	from   []string
	last   Watermark
	stopAt string // if set, rounds fail there
	logged strings.Builder
}

func startRounds(t *testing.T, stopAt string) *rounds {
	r := &rounds{stopAt: stopAt}
	log := slog.New(slog.NewTextHandler(&r.logged, nil))
	r.Start(log, 0, func(_ context.Context, _ protocol.Home, from string, w Watermark) (string, error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.from, r.last = append(r.from, from), w
		if r.stopAt != "" {
			return r.stopAt, errors.New("permission denied")
		}
		return w.Below, nil
	})
	t.Cleanup(r.Close)
	return r
}

// after lets the fake clock advance, and returns where each round has begun and the watermark of the last.
func (r *rounds) after(d time.Duration) (from []string, last Watermark) {
	time.Sleep(d)
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.from), r.last
}

func TestRoundsFollowTheRetention(t *testing.T) {
	roundsByRetention := map[time.Duration]int{10 * time.Second: 600, 200 * time.Second: 60, 10 * time.Minute: 20, 24 * time.Hour: 20}
	for retention, want := range roundsByRetention {
		bubble.Test(t, func(t *testing.T) {
			r := startRounds(t, "")
			var below string
			for range 6000 { // ten minutes
				below = idBefore(retention)
				r.Observe(home, below, "")
				time.Sleep(100 * time.Millisecond)
			}
			from, last := r.after(maxPause + minPause)
			if len(from) < want*9/10 || len(from) > want+1 || last.Below != below {
				t.Errorf("retention %v: %d rounds up to %s, want about %d up to %s", retention, len(from), last.Below, want, below)
			}
		})
	}
}

func TestFailingRoundsKeepTheirProgressAndAreReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		halfway := idBefore(2 * time.Hour)
		r := startRounds(t, halfway)
		r.Observe(home, idBefore(time.Hour), "")
		from, _ := r.after(time.Hour)
		if len(from) < 100 || len(from) > 130 || from[0] != UnknownProgress || from[1] != halfway {
			t.Errorf("%d rounds, the first from %q; want one every 30 s, from where the last one stopped", len(from), from[:2])
		}
		if f := r.Failure(); f.AgeMs != time.Hour.Milliseconds() || f.Error != "permission denied" {
			t.Errorf("failure = %+v", f)
		}
		if lines := strings.Count(r.logged.String(), "\n"); lines != 6 {
			t.Errorf("%d log lines in an hour, want 6", lines)
		}

		r.mu.Lock()
		r.stopAt = ""
		r.mu.Unlock()
		r.after(maxPause + minPause)
		if f := r.Failure(); f.AgeMs != 0 {
			t.Errorf("failure = %+v after a success", f)
		}
	})
}

func TestRoundGoesBackOnlyToABranchThatEndedLate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := startRounds(t, "")
		late := idBefore(time.Hour)
		r.Observe(home, idBefore(time.Minute), "")
		r.after(time.Minute)
		r.Reopen(home, late)
		r.Observe(home, idBefore(time.Minute), "")
		if from, _ := r.after(time.Minute); !slices.Equal(from, []string{UnknownProgress, late}) {
			t.Errorf("rounds began at %q", from)
		}
	})
}

// The old incarnation's watermark must not apply to the restored one's records.
func TestRestoredClusterReplacesAHigherWatermark(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := startRounds(t, "")
		old := Watermark{Below: idBefore(time.Minute), Token: "00000001-09"}
		restored := Watermark{Below: idBefore(time.Hour), Token: "00000002-01"}
		for _, w := range []Watermark{old, restored, old} {
			r.ObserveWatermark(home, w, "")
		}
		if r.Covers(home, idBefore(2*time.Minute)) || !r.Covers(home, idBefore(2*time.Hour)) {
			t.Error("the restored cluster's watermark is not the one in use")
		}
	})
}
