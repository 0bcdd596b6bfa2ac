package console

import (
	"context"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/reason"
)

// A form for many transactions carries their ids, so that it acts on what its preview has counted
// and on nothing that came later.
const (
	bulkSize     = 1000 // of each list
	bulkAtOnce   = 16
	maxFormBytes = 1 << 20
)

// failure is what went wrong with one transaction among many.
type failure struct {
	ID      string
	Problem *reason.Error
}

// forEach goes through targets, each an id or id/branch, and returns how many went well. It adds the others to t.
func (v *visit) forEach(ctx context.Context, targets []string, t *told, do func(id, branch string) error) (done int) {
	failures := make([]failure, len(targets))
	var g errgroup.Group
	g.SetLimit(bulkAtOnce)
	for i, target := range targets {
		id, branch, _ := strings.Cut(target, "/")
		failures[i].ID = id
		g.Go(func() error {
			if ctx.Err() != nil {
				failures[i].Problem = reason.New(reason.Overloaded, "try again", "the time ran out before its turn")
			} else if err := do(id, branch); err != nil {
				failures[i].Problem, _ = v.gate.Explain(err)
			}
			return nil
		})
	}
	_ = g.Wait() // one failure stops no other
	for _, f := range failures {
		if f.Problem == nil {
			done++
		} else {
			t.Failures = append(t.Failures, f)
		}
	}
	return done
}

// moreThanFit ends the lead of a form whose list was cut.
const moreThanFit = " There are more than one form can take, so repeat this for the rest."
