package findings

import (
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestKeysKeptForIsTheShortestTimeOfAnyNode(t *testing.T) {
	week := wire.Archive{KeysInUse: true, MaxAge: 7 * day, MaxBytes: 1000}
	for name, c := range map[string]struct {
		edit func(*wire.Archive)
		want time.Duration
	}{
		"empty":               {func(*wire.Archive) {}, 7 * day},
		"grows slowly":        {func(a *wire.Archive) { a.Oldest, a.Bytes = ago(day), 100 }, 7 * day},
		"will be full":        {func(a *wire.Archive) { a.Oldest, a.Bytes = ago(time.Hour), 200 }, 5 * time.Hour},
		"too young to say":    {func(a *wire.Archive) { a.Oldest, a.Bytes = ago(time.Minute), 200 }, 7 * day},
		"has deleted records": {func(a *wire.Archive) { a.KeysKnownSince = ago(2 * day) }, 2 * day},
		"has no keys":         {func(a *wire.Archive) { a.KeysInUse, a.MaxAge = false, time.Hour }, 7 * day},
	} {
		other := week
		c.edit(&other)
		s := &Snapshot{At: ago(0), Vitals: []wire.Vitals{{History: &week}, {}, {History: &other}}}
		if got := s.KeysKeptFor(); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
