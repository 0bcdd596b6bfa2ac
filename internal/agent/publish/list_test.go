package publish

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
	"github.com/assent-tx/assent/participant"
)

// moodyBroker treats a message as the name of its queue says.
type moodyBroker struct {
	brokerFunc
	stored []string
}

func (b *moodyBroker) Publish(ctx context.Context, op *Operation[queue]) error {
	switch op.Messages[0].To.Queue {
	case "missing":
		return Refuse(NoDestination, "no such queue")
	case "hanging":
		<-ctx.Done()
		return ctx.Err()
	case "slow":
		time.Sleep(wire.ListWait / 2)
	}
	b.stored = append(b.stored, strings.TrimPrefix(op.Messages[0].ID, transaction))
	return nil
}

func TestListIsPublishedUpToItsFirstFailure(t *testing.T) {
	for queues, want := range map[[3]string]struct {
		result string
		stored []string
	}{
		{"a", "b", "c"}:       {`{"also_stored":2}`, []string{"/2/0", "/4/0", "/5/0"}},
		{"missing", "b", "c"}: {},
		{"a", "missing", "c"}: {`{"also_stored":0}`, []string{"/2/0"}},
		{"a", "b", "hanging"}: {`{"also_stored":1}`, []string{"/2/0", "/4/0"}},
		{"a", "slow", "c"}:    {`{"also_stored":1}`, []string{"/2/0", "/4/0"}},
	} {
		bubble.Test(t, func(t *testing.T) {
			var list []string
			for i, branch := range []string{"2", "4", "5"} {
				list = append(list, `{"branch":`+branch+`,"payload":{"messages":[{"queue":"`+queues[i]+`","value":1}]}}`)
			}
			p, broker := newPublisher(t, "events", nil), &moodyBroker{}
			p.broker = broker
			result, err := p.Do(t.Context(), call(participant.PhaseDo, "t1", "["+strings.Join(list, ",")+"]"))
			if string(result) != want.result || (err != nil) != (want.result == "") || !slices.Equal(broker.stored, want.stored) {
				t.Errorf("%s: got %s and %v, and stored %q", queues, result, err, broker.stored)
			}
		})
	}
}
