package console

import (
	"context"
	"slices"

	"github.com/assent-tx/assent/internal/node/findings"
)

func rejectsUnknownKeys(s *findings.Snapshot) bool {
	return slices.ContainsFunc(s.All, func(f findings.Brief) bool { return f.Kind == findings.KeysLost })
}

func previewAcceptLoss(_ context.Context, v *pageRequest) (view, error) {
	const title = "Accept the loss of idempotency keys"
	s, err := v.snapshotWith("vitals")
	if err != nil {
		return view{}, err
	}
	if !rejectsUnknownKeys(s) {
		return nothingToDo(title, "The cluster is not rejecting unknown idempotency keys.")
	}
	return view{Title: title, Data: &form{
		Lead:   "The cluster rejects unknown idempotency keys, because they may have committed before they were lost. This ends that early.",
		First:  "Make sure that no client will retry earlier work, or that your databases reject duplicates.",
		Button: "Accept the loss", Final: true,
		Effects: []effect{
			countedEffect(len(s.Cluster.Shards), "shard runs", "shards run",
				"unknown keys as new work. A request that repeats a lost key runs a second time.").withWarning(),
		},
	}}, nil
}

func acceptLoss(ctx context.Context, v *pageRequest) (flash, error) {
	if s := v.snapshot; s != nil && !slices.Contains(s.Missing, "vitals") && !rejectsUnknownKeys(s) {
		return flash{Text: "The cluster no longer rejects unknown idempotency keys, so nothing has changed."}, nil
	}
	_, err := v.api.AcceptHistoryLoss(ctx)
	return flash{Text: "The loss is accepted.", More: "Unknown idempotency keys run as new work."}, err
}
