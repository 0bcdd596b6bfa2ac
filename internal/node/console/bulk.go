package console

import (
	"context"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/core/flow"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// Limits of bulk forms. A bulk form carries the ids of its transactions, so it acts on exactly those that
// its preview counted and not on any that appeared later.
const (
	bulkSize        = 1000 // transactions read from each list
	bulkConcurrency = 16
	maxFormBytes    = 1 << 20
)

// bulkFailure is the error for one transaction of a bulk action.
type bulkFailure struct {
	ID      string
	Problem *reason.Error
}

// forEach calls do concurrently for each target, which is an id or id/branch. It returns the number of calls
// that succeeded and appends the others to t.Failures.
func (v *pageRequest) forEach(ctx context.Context, targets []string, t *flash, do func(id, branch string) error) (done int) {
	failures := make([]bulkFailure, len(targets))
	var g errgroup.Group
	g.SetLimit(bulkConcurrency)
	for i, target := range targets {
		id, branch, _ := strings.Cut(target, "/")
		failures[i].ID = id
		g.Go(func() error {
			if ctx.Err() != nil {
				failures[i].Problem = flow.BulkTime.Reject()
			} else if err := do(id, branch); err != nil {
				failures[i].Problem, _ = v.gate.Explain(err)
			}
			return nil
		})
	}
	_ = g.Wait() // always nil, so that one failure does not stop the other calls
	for _, f := range failures {
		if f.Problem == nil {
			done++
		} else {
			t.Failures = append(t.Failures, f)
		}
	}
	return done
}

// truncatedNotice is appended to the introduction of a form whose list was truncated.
const truncatedNotice = " Not all transactions fit in one form, so repeat this for the rest."
