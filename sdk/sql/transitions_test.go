//go:build integration

package sdksql_test

import (
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/transitions"
)

func TestFunctionsFollowTheTransitions(t *testing.T) {
	t.Parallel()
	b := newBank(t, pgtest.Start(t))
	effects := 0
	transitions.Run(t, transitions.Target{
		Handler: b.thin, Hidden: true, Action: "add",
		Yes: encode(operation{Marker: "m"}), No: encode(operation{Marker: "m", Refuse: true}),
		Effects: func() int { // removes what it counts, because an undo deletes every effect with its marker
			n, err := strconv.Atoi(b.value(`WITH gone AS (DELETE FROM effect RETURNING 1) SELECT count(*) FROM gone`))
			if err != nil {
				t.Fatal(err)
			}
			effects += n
			return effects
		},
	})
}
