package outbox

import (
	"testing"

	"github.com/assent-tx/assent/internal/protocol/backoff"
)

type host struct{}

func (host) Send(Ref, Status) (uint32, bool) { return 1, true }
func (host) Window(string) *int              { return new(int) }

func TestOnlyFirstAttemptsGetTheShardsPartOfAHighLimit(t *testing.T) {
	o := New(Config{Shards: 2}, host{})
	for kind, want := range map[queueKind]int{firstAttempts: 250, retries: 64, retriesAfterTimeout: 64} {
		q := &sendQueue{queueName: queueName{kind: kind}}
		for range 10 {
			o.adapt(q, &pending{}, &Response{Succeeded: true, MaxInFlight: 1000}, 1)
		}
		if q.window != want {
			t.Errorf("queue of kind %d: %d calls at once, want %d", kind, q.window, want)
		}
	}
}

func TestEndedMessagesAreFreed(t *testing.T) {
	o := New(Config{Backoff: backoff.Of[int64](50, 100)}, host{})
	o.Add(1, Ref{}, "mail", "send", 0)
	o.HandleResponse(2, Ref{}, Response{Attempt: 1})
	o.Cancel(3, Ref{})
	o.End(Ref{}, "mail")
	if left := len(o.queues) + len(o.messages) + o.due.Len() + len(o.failing); left != 0 {
		t.Errorf("an empty outbox keeps %d queues, messages, timers or failures", left)
	}
}
