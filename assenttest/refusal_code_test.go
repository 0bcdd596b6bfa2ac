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

func TestRefusalPositionReachesTheClient(t *testing.T) {
	c := assenttest.Start(t)
	noPens := func(_ context.Context, payload json.RawMessage) (any, error) {
		if string(payload) == `"pen"` {
			return nil, participant.No("none is left")
		}
		return "ok", nil
	}
	c.Service("bank")
	stock := c.Service("stock")
	stock.Answer(noPens, participant.PhasePrepare, participant.PhaseExecute)
	stock.Action("book").Answer(noPens)
	stock.AfterCommit("mail").AnswerValidate(noPens)
	for name, add := range map[string]func(context.Context, *assent.Tx, string) error{
		"vote": func(ctx context.Context, tx *assent.Tx, item string) error { return tx.Defer(ctx, "stock", item) },
		"validation": func(ctx context.Context, tx *assent.Tx, item string) error {
			return tx.AfterCommit(ctx, "stock", "mail", item)
		},
		"step": func(ctx context.Context, tx *assent.Tx, item string) error {
			_, err := tx.Now(ctx, "stock", item)
			return err
		},
		"action": func(ctx context.Context, tx *assent.Tx, item string) error {
			_, err := tx.Act(ctx, "stock", "book", item)
			return err
		},
	} {
		for want, cart := range [][]string{{"pen", "cup", "hat"}, {"cup", "pen", "hat"}, {"cup", "hat", "pen"}} {
			err := c.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
				err := tx.Defer(ctx, "bank", "pay")
				for i := 0; i < len(cart) && err == nil; i++ {
					err = add(ctx, tx, cart[i])
				}
				return err
			})
			if aborted, ok := errors.AsType[*assent.AbortedError](err); !ok || aborted.Position == nil || *aborted.Position != want {
				t.Errorf("%s of %q: %#v, want the position %d", name, cart, err, want)
			}
		}
	}
}
