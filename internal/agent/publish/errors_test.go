package publish

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/assent-tx/assent/participant"
)

func TestRedactionKeepsTheDestinationAndHidesTheRoutingKey(t *testing.T) {
	for key, exchange := range map[string]string{
		"alice@example.com":  "orders",
		"orders":             "orders",
		"paid":               "orders.paid",
		`a topic "alice" is`: "orders",
	} {
		payload, err := json.Marshal(map[string]string{"exchange": exchange, "routing_key": key})
		if err != nil {
			t.Fatal(err)
		}
		c := &participant.Call{Operations: []json.RawMessage{payload}}
		full := &brokerError{fmt.Errorf("exchange %q rejected the key %q", exchange, key)}
		for _, err := range []error{full, participant.Diagnose(participant.Unavailable(full))} {
			if got, want := c.Redact(err), fmt.Sprintf("exchange %q rejected the key [hidden]", exchange); got != want {
				t.Errorf("redacted = %s, want %s", got, want)
			}
		}
	}
}
