package assent_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent"
)

// A transfer that looks before it leaps: what it reads stays true until it commits.
func ExampleClient_Run() {
	client, err := assent.New(assent.Config{}) // ASSENT_ENDPOINTS, or http://127.0.0.1:7070
	if err != nil {
		panic(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	err = client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		result, err := tx.Now(ctx, "bank-a", map[string]any{"op": "read", "account": 1}, assent.Update("accounts/1"))
		if err != nil {
			return err
		}
		var account struct{ Balance int }
		if err := json.Unmarshal(result, &account); err != nil {
			return err
		}
		if account.Balance < 30 {
			return fmt.Errorf("only %d left", account.Balance) // rolls back
		}
		// The function needs no results of these writes, so it defers them, in one step.
		posting := func(service string, account, amount int) assent.StepOperation {
			return assent.StepOperation{Operation: assent.Operation{
				Service: service,
				Payload: map[string]any{"transfer": tx.ID(), "account": account, "amount": amount},
				Locks:   []assent.Lock{assent.Exclusive(fmt.Sprint("accounts/", account))},
			}}
		}
		_, err = tx.Do(ctx, posting("bank-a", 1, -30), posting("bank-b", 7, 30))
		return err
	})
	if unknown, ok := errors.AsType[*assent.UnknownOutcomeError](err); ok {
		fmt.Printf("ask for %s later\n", unknown.ID)
	}
}

// Everything in one request, with an id of the caller's own: it may be sent again.
func ExampleClient_Submit() {
	client, err := assent.New(assent.Config{})
	if err != nil {
		panic(err)
	}
	defer client.Close()
	id := assent.NewID()
	_, err = client.Submit(context.Background(), assent.Submission{
		ID: id,
		Operations: []assent.Operation{
			{Service: "bank-a", Payload: map[string]any{"transfer": id, "account": 1, "amount": -30}, Locks: []assent.Lock{assent.Exclusive("accounts/1")}},
			{Service: "bank-b", Payload: map[string]any{"transfer": id, "account": 7, "amount": 30}, Locks: []assent.Lock{assent.Exclusive("accounts/7")}},
		},
	})
	if aborted, ok := errors.AsType[*assent.AbortedError](err); ok {
		fmt.Printf("not done: %s\n", aborted.Reason)
	}
}
