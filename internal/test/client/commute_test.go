package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// commutingBank starts a coordinator with an HTTP participant whose operation "credit" commutes. The participant
// responds to no prepare until it has received the given number of them. Each operation has the result 70.
func commutingBank(t *testing.T, together int32) *assenttest.Coordinator {
	t.Helper()
	var prepares atomic.Int32
	c, all := assenttest.Start(t), make(chan struct{})
	c.Register("bank", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var call struct{ Operations []json.RawMessage }
		if json.NewDecoder(r.Body).Decode(&call) != nil || r.URL.Path != "/prepare" {
			testkit.ServeAgreement(w, r)
			return
		}
		if prepares.Add(1) == together {
			close(all)
		}
		select {
		case <-all:
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"vote":"yes","results":[70%s]}`, strings.Repeat(",70", len(call.Operations)-1))
		case <-r.Context().Done():
		}
	}), func(base string) participant.Registration {
		return participant.Registration{
			HTTP: participant.Endpoints{Prepare: base + "/prepare", Commit: base + "/commit", Rollback: base + "/rollback", Execute: base + "/execute"},
			Operations: map[string]participant.Declaration{
				"credit": {Locks: []participant.LockTemplate{{Key: "merchant", Mode: "commute"}}},
				"rate":   {Locks: []participant.LockTemplate{{Key: "rate", Mode: "shared"}}},
			},
		}
	})
	return c
}

func bankOperation(name string) assent.Operation {
	return assent.Operation{Service: "bank", Payload: map[string]string{"op": name}}
}

func TestCommutingOperationsShareTheirKey(t *testing.T) {
	c := commutingBank(t, 2)
	rate, credit := bankOperation("rate"), bankOperation("credit")
	check := func(got *assent.Transaction, err error) {
		if err != nil {
			t.Error(err)
			return
		}
		if results := fmt.Sprintf("%s", got.Branches[0].RawResults); got.State != "committed" || results != "[70 null]" || !strings.Contains(fmt.Sprint(got.Keys), "commute") {
			t.Errorf("state = %s, results = %s, keys = %v; want committed, [70 null] and a key in mode commute", got.State, results, got.Keys)
		}
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		check(c.Client.Submit(t.Context(), assent.Submission{Operations: []assent.Operation{rate, credit}}))
	})
	var id string
	if err := c.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		id = tx.ID()
		if err := tx.Defer(ctx, "bank", rate.Payload); err != nil {
			return err
		}
		return tx.Defer(ctx, "bank", credit.Payload)
	}); err != nil {
		t.Fatal(err)
	}
	check(c.Client.Get(t.Context(), id))

	if body := testkit.Get(t, c.URL+"/v1/services/bank"); !strings.Contains(body, `"commute"`) {
		t.Errorf("service = %s, want the mode commute", body)
	}
}

func TestCommuteIsRejectedWhereItIsUnsafe(t *testing.T) {
	c := commutingBank(t, 1)
	named := bankOperation("rate")
	named.Locks = []assent.Lock{{Key: "merchant", Mode: "commute"}}
	_, byClient := c.Client.Submit(t.Context(), assent.Submission{Operations: []assent.Operation{named}})
	now := c.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		_, err := tx.Now(ctx, "bank", bankOperation("credit").Payload)
		return err
	})
	onAction := participant.Register(t.Context(), nil, c.URL, "hotel", participant.Registration{Actions: map[string]participant.ActionEndpoints{
		"book": {Do: c.URL + "/do", Undo: c.URL + "/undo", Locks: []participant.LockTemplate{{Key: "rooms", Mode: "commute"}}},
	}})
	for want, err := range map[string]error{"only a service's declaration": byClient, "cannot run before prepare": now, "an action cannot have": onAction} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error = %v, want %q", err, want)
		}
	}
}
