//go:build integration

package rabbitmq

import (
	"fmt"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/assent-tx/assent/internal/test/support/publishtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// The queue has every message although it has confirmed none, so no message has waited for a confirm.
func TestListIsPublishedWithoutWaitingForConfirms(t *testing.T) {
	t.Parallel()
	s := newSharedExchange(t, quorum)
	a, list := s.agent(t), []*publishtest.Operation{forBoth(0), forBoth(1), forBoth(2), forBoth(3)}
	a.Deliver(t, list[0]) // a channel's first message to a quorum queue blocks the channel until the queue responds
	resume := s.suspend(t)
	done := make(chan error, 1)
	go func() {
		_, err := a.AttemptList(t.Context(), list[1:]...)
		done <- err
	}()
	publishtest.Poller.Eventually(t, func() error {
		if got := s.copies(t); got < len(list) {
			return fmt.Errorf("%d messages have arrived", got)
		}
		return nil
	})
	resume()
	testkit.NoError(t, <-done)
	s.holdsOnce(t, list...)
}

func TestFailingMessageOfAListCausesNoDuplicateOfTheOthers(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		key       string
		arguments amqp.Table
	}{
		"unroutable":  {key: "nowhere"},
		"full":        {key: "audit", arguments: amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"}},
		"unavailable": {key: "audit", arguments: quorum},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSharedExchange(t, test.arguments)
			testkit.NoError(t, s.admin.QueueBind("audit", "audit", "orders", false, nil))
			a := s.agent(t)
			if name == "unavailable" {
				a.Deliver(t, publishtest.NewOperation(`{"exchange":"orders","routing_key":"audit","value":0}`))
				s.suspend(t)
			}
			first, last := s.Operation(1), s.Operation(1)
			failing := publishtest.NewOperation(`{"exchange":"orders","routing_key":"` + test.key + `","value":0}`)
			if stored, err := a.AttemptList(t.Context(), first, failing, last); err != nil || stored != 1 {
				t.Fatalf("%d operations are stored, with the error %v", stored, err)
			}
			a.Deliver(t, last)
			s.holdsOnce(t, first, last)
		})
	}
}
