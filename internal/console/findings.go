package console

import "context"

func readFindings(ctx context.Context, v *visit) (view, error) {
	s, err := v.api.Snapshot(ctx)
	return view{Title: "Findings", Data: s}, err
}
