//go:build deep

package wiretest

import (
	"slices"
	"testing"
	"time"
)

type before struct {
	Name  string `json:"name"`
	Open  int
	At    time.Time
	Parts []struct{ Size uint32 }
}

// Every change to an existing field is detected, whatever fields were added.
func TestMissingReportsChangedFieldsAndIgnoresNewOnes(t *testing.T) {
	old := encode(t, Fill[before]())
	for _, c := range []struct {
		now  any
		want []string
	}{
		{Fill[before](), nil},
		{Fill[struct {
			New map[string]bool
			before
		}](), nil},
		{Fill[struct {
			Called string // was name
			Open   int
			At     time.Time
			Parts  []struct{ Size uint32 }
		}](), []string{".name is gone"}},
		{Fill[struct {
			Name  string `json:"name"`
			Open  []int
			At    time.Time
			Parts []struct{ Size uint64 }
		}](), []string{
			".Open was 9000000000000622761 (json.Number), is [9000000000000622761] ([]interface {})",
			".Parts[0].Size was 4000705504 (json.Number), is 18000000000000705504 (json.Number)",
		}},
	} {
		got := missing(old, encode(t, c.now))
		slices.Sort(got)
		if !slices.Equal(got, c.want) {
			t.Errorf("%T: %q, not %q", c.now, got, c.want)
		}
	}
}
