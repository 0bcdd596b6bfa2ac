package assenttest_test

import (
	"context"
	"encoding/json"
	"errors"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/participant"
)

func TestRefusalCodeReachesTheClient(t *testing.T) {
	c := assenttest.Start(t)
	soldOut := func(context.Context, json.RawMessage) (any, error) {
		return nil, participant.NoWithCode("sold_out", "none is left")
	}
	stock := c.Service("stock")
	stock.Answer(soldOut, participant.PhasePrepare, participant.PhaseExecute)
	stock.Action("book").Answer(soldOut)
	stock.AfterCommit("mail").AnswerValidate(soldOut)
	for name, work := range map[string]func(context.Context, *assent.Tx) error{
		"vote":       func(ctx context.Context, tx *assent.Tx) error { return tx.Defer(ctx, "stock", 1) },
		"validation": func(ctx context.Context, tx *assent.Tx) error { return tx.AfterCommit(ctx, "stock", "mail", 1) },
		"step": func(ctx context.Context, tx *assent.Tx) error {
			_, err := tx.Now(ctx, "stock", 1)
			return err
		},
		"action": func(ctx context.Context, tx *assent.Tx) error {
			_, err := tx.Act(ctx, "stock", "book", 1)
			return err
		},
	} {
		err := c.Client.Run(t.Context(), work)
		aborted, ok := errors.AsType[*assent.AbortedError](err)
		if !ok || aborted.Code != "sold_out" {
			t.Errorf("%s: %#v", name, err)
			continue
		}
		if got, err := c.Client.Get(t.Context(), aborted.ID); err != nil || got.Abort.Code != "sold_out" {
			t.Errorf("%s: looked up %+v, %v", name, got, err)
		}
	}
}
