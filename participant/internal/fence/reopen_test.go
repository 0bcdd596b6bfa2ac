package fence

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/participant/internal/protocol"
)

// A round skips the record of a prepared branch. The branch may end before that round reports its progress.
func TestRoundGoesBackToABranchThatEndedDuringTheLastRound(t *testing.T) {
	for name, earlierRounds := range map[string]int{"unknown progress": 0, "known progress": 1} {
		bubble.Test(t, func(t *testing.T) {
			var f Forgetter
			began, finish := make(chan string), make(chan struct{})
			f.Start(slog.New(slog.DiscardHandler), time.Second, func(_ context.Context, _ protocol.Home, from string, w Watermark) (string, error) {
				began <- from
				<-finish
				return w.Below, nil
			})
			defer f.Close()
			round := func(age time.Duration, ending ...string) (from string) {
				f.Observe(home, idBefore(age), "")
				from = <-began
				for _, transaction := range ending {
					f.Reopen(home, transaction)
				}
				finish <- struct{}{}
				return from
			}
			for range earlierRounds {
				round(4 * time.Hour)
			}
			late := idBefore(3 * time.Hour)
			round(2*time.Hour, late, idBefore(0))
			if from := round(time.Hour); from != late {
				t.Errorf("%s: the next round began at %s, want %s", name, from, late)
			}
		})
	}
}
