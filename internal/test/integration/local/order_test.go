//go:build integration

package local

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func (s *system) inheritedOrder(t *testing.T) {
	s.Service("events").AfterCommit("publish")
	var log strings.Builder
	client, err := assent.New(assent.Config{Endpoints: []string{s.URL}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	testkit.NoError(t, err)
	defer client.Close()
	for _, c := range []struct {
		orderKey           string
		continues, warning bool
	}{{"order/17", true, true}, {"order/17", false, false}, {"", true, false}} {
		for _, reservesFirst := range []bool{false, true} {
			order := assent.NewID()
			submission := payment(order)
			submission.ID = assent.NewID()
			submission.Operations = append(submission.Operations, assent.Operation{Service: "events", Action: "publish", Order: c.orderKey})
			call := func(client *assent.Client, commit func(context.Context, assent.LocalTx) error) {
				work := poolOf(s.db)(insertThen(order, nil))
				begin := work.Begin
				work.Begin = func(ctx context.Context) (assent.LocalTx, error) {
					intact, err := begin(ctx)
					local := intact
					local.Commit = func(ctx context.Context) error { return commit(ctx, intact) }
					return local, err
				}
				if reservesFirst {
					_, err := client.ReserveFirst(t.Context(), submission, work)
					testkit.NoError(t, err)
					return
				}
				local, err := work.Begin(t.Context())
				testkit.NoError(t, err)
				local.Service, local.IdleTimeout = work.Service, work.IdleTimeout
				_, err = client.Commit(t.Context(), local, submission)
				testkit.NoError(t, err)
			}
			commit := func(ctx context.Context, local assent.LocalTx) error { return local.Commit(ctx) }
			if c.continues {
				// The first call dies after its mark. The second runs before the coordinator learns of that.
				call(s.Client, func(ctx context.Context, local assent.LocalTx) error {
					testkit.NoError(t, local.Rollback(ctx))
					call(client, commit)
					return errBroken
				})
			} else {
				call(client, commit)
			}
			s.want(t, order, 1, 1)
			if warned := strings.Contains(log.String(), submission.ID); warned != c.warning {
				t.Errorf("%+v, reserving first %t: the log is %q", c, reservesFirst, log.String())
			}
		}
	}
}
