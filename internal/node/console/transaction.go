package console

import (
	"context"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/search"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type transactionDetail struct {
	statusSummary
	Timeline timeline
	Parts    []branchDetail // failing branches and open hazards first
	Behind   int            // number of transactions that wait for this one, directly or indirectly
}

type branchDetail struct {
	branch
	Values  []branchValue
	Message bool // an after-commit action that has not been delivered
}

func readTransaction(ctx context.Context, v *pageRequest) (view, error) {
	id := v.Query.Get("id")
	switch {
	case search.ShortID.MatchString(strings.ToLower(id)):
		return view{redirect: link("search", "q", id)}, nil
	case !search.FullID.MatchString(id):
		return view{}, reason.New(reason.InvalidID, "paste one id, its last 8 characters, an Idempotency-Key or a link",
			"%.60q is not a valid transaction id", id)
	}
	t, err := v.api.Transaction(ctx, id)
	if err != nil {
		return view{}, err
	}
	d := &transactionDetail{statusSummary: summarizeStatus(&t), Timeline: timelineOf(&t, v.Now)}
	if t.Ended.IsZero() || t.Hazard {
		if w := forestOf(v.snapshot.Waits.Locks).byID[t.ID]; w != nil {
			d.Behind = w.Behind
		}
	}
	var healthy []branchDetail
	used := 0
	for i := range t.Branches {
		b := branchDetail{branch: branch{&t.Branches[i]}, Message: pendingKindOf(&t, &t.Branches[i]) == pendingAction}
		add := func(name string, values ...[]byte) {
			if value := valueOf(name, &used, values...); value.Text != "" || value.Truncated {
				b.Values = append(b.Values, value)
			}
		}
		add("Payloads", b.Payloads...)
		add("Results", b.Results...)
		add("Result", b.Result)
		if b.Failing() || b.openHazard() {
			d.Parts = append(d.Parts, b)
		} else {
			healthy = append(healthy, b)
		}
	}
	d.Parts = slices.Concat(d.Parts, healthy)
	return view{Title: "Transaction " + idSuffix(t.ID), Data: d}, nil
}

// Mode names the mode of one of the transaction's keys.
func (*transactionDetail) Mode(k wire.ServiceLock) string { return k.Mode.Name() }

func idSuffix(id string) string { return "…" + id[max(len(id)-8, 0):] }
