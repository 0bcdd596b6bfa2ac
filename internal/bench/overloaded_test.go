//go:build deep

package bench

import (
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

func TestClientsBackOffWhenTheSDKGivesUpUnderOverload(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := &run{cfg: Config{Concurrency: 1}}
		results := []error{&assent.Error{Reason: assent.ReasonOverloaded}, nil, ErrDone}
		s, err := b.inParallel(t.Context(), time.Minute, func(*client) error {
			result := results[0]
			results = results[1:]
			return result
		})
		if err != nil || s.rejected != 1 || len(s.latencies) != 1 || s.elapsed < time.Second {
			t.Errorf("got %+v and %v, want one rejection, a backoff and one success", s, err)
		}
	})
}
