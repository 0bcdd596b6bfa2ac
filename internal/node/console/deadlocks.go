package console

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

type deadlockList struct {
	Rows  []wire.Deadlock
	Pager pager
}

func readDeadlocks(ctx context.Context, v *pageRequest) (view, error) {
	all, err := v.api.Deadlocks(ctx)
	if err != nil {
		return view{}, err
	}
	d := &deadlockList{}
	d.Rows, d.Pager, err = pageOf(v, all, rowsPerPage, "newest first")
	return view{Title: "Deadlocks", Data: d}, err
}
