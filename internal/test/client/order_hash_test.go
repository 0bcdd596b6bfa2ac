package client

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/participant"
)

// orderHashes is a receiver that reports the order hash of each message, by the message's payload.
type orderHashes chan [2]string

func (orderHashes) Actions() map[string]participant.ActionInfo {
	return map[string]participant.ActionInfo{"publish": {}}
}

func (h orderHashes) Do(ctx context.Context, c *participant.Call) (json.RawMessage, error) {
	select {
	case h <- [2]string{string(c.Operations[0]), c.OrderHash}:
	case <-ctx.Done():
	}
	return nil, ctx.Err()
}

func (orderHashes) Undo(context.Context, *participant.Call) error { return errors.ErrUnsupported }

func (orderHashes) Validate(context.Context, *participant.Call) error { return errors.ErrUnsupported }

func TestReceiverGetsAHashOfTheOrderKey(t *testing.T) {
	c, received := assenttest.Start(t), make(orderHashes, 64)
	resource := participant.ActionsOnly(received)
	c.Register("events", participant.NewHandler("events", resource, participant.Limits{}, slog.New(slog.DiscardHandler)),
		func(base string) participant.Registration { return participant.RegistrationFor(resource, base) })
	keys := []string{"order/17", "order/17", "order/18", ""}
	for i, key := range keys {
		op := assent.Operation{Service: "events", Action: "publish", Payload: i, Order: key}
		if _, err := c.Client.Submit(t.Context(), assent.Submission{Operations: []assent.Operation{op}}); err != nil {
			t.Fatal(err)
		}
	}
	got := map[string]string{}
	for len(got) < len(keys) {
		message := <-received
		got[message[0]] = message[1]
	}
	if len(got["0"]) != 16 || got["1"] != got["0"] || len(got["2"]) != 16 || got["2"] == got["0"] || got["3"] != "" {
		t.Errorf("the order keys %q have the hashes %q", keys, got)
	}
}
