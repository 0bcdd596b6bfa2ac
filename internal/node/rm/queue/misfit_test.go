package queue

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// narrowConsumer is a transport that declines every message with the same fields, unless it is told not to decline.
type narrowConsumer struct {
	unknown []string
	calls   int
}

func (n *narrowConsumer) Send(a *Attempt, _ *rm.Call, _ *rm.Endpoint) (rm.Result, bool) {
	n.calls++
	if a.OnMisfit == rm.Decline {
		return rm.Result{Undelivered: true, Misfit: true, UnknownFields: n.unknown}, true
	}
	return rm.Result{Kind: rm.Executed}, true
}

func (*narrowConsumer) Close() {}

func TestEventWithTooManyFieldsToListIsNotOfferedAgain(t *testing.T) {
	for name, size := range map[string]struct{ fields, bytes int }{"many": {rm.MaxUnknownFields, 1}, "long": {30, 100}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				consumer := &narrowConsumer{}
				for i := range size.fields {
					consumer.unknown = append(consumer.unknown, fmt.Sprint(strings.Repeat("f", size.bytes), i))
				}
				q := New(Config{}, consumer)
				defer q.Close()
				e := rm.Endpoint{MaxInFlight: 4, Actions: map[string]rm.Action{"send": {DoURL: "do", Timeout: time.Second}}}
				e.Instances = []rm.Instance{{Name: "a", Endpoint: e}, {Name: "b", Endpoint: e}}
				for _, want := range []int{3, 1} {
					consumer.calls = 0
					done := make(chan rm.Result)
					message := dispatch.Request{Service: "mail", Action: "send", AfterCommit: true}
					q.Call(&rm.Call{Phase: rm.Do, Identity: "books", Request: message}, e, func(r rm.Result) { done <- r })
					if r := <-done; r.Kind != rm.Executed || consumer.calls != want {
						t.Errorf("the message took %d calls, want %d: %+v", consumer.calls, want, r)
					}
				}
			})
		})
	}
}
