package server

import (
	"context"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func fullLostCommits() wire.LostCommits {
	return wire.LostCommits{
		Service: "a", Count: 2, More: true, Transactions: []wire.Transaction{{ID: someID, State: "committed"}}, NextPageToken: someID,
		Comparison: wire.Comparison{Running: true, At: someTime, Compared: 9, Prepared: 1, Unverified: []string{"Some."}, Error: "status 502"},
	}
}

func (*fake) VerifyService(context.Context, string) (wire.LostCommits, error) {
	return fullLostCommits(), nil
}

func (*fake) LostCommits(context.Context, wire.LostCommitsQuery) (wire.LostCommits, error) {
	return fullLostCommits(), nil
}

func (*fake) ResolveLostCommits(context.Context, wire.LostCommitsResolution) (wire.LostCommits, error) {
	return fullLostCommits(), nil
}

func (r *recorder) VerifyService(_ context.Context, name string) (wire.LostCommits, error) {
	return fullLostCommits(), r.record("VerifyService", name)
}

func (r *recorder) LostCommits(_ context.Context, q wire.LostCommitsQuery) (wire.LostCommits, error) {
	return fullLostCommits(), r.record("LostCommits", q)
}

func (r *recorder) ResolveLostCommits(_ context.Context, q wire.LostCommitsResolution) (wire.LostCommits, error) {
	return wire.LostCommits{Service: q.Service}, r.record("ResolveLostCommits", q)
}
