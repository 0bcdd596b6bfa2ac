package sessions

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/check/linear"
)

// lateSubmission is a cluster at which a delayed submission arrives just before the first request.
type lateSubmission struct {
	Cluster
	pending     *subject
	alwaysQuiet bool // the fault: it is quiet although the transaction is open
	responses   []linear.Outcome
}

func (c *lateSubmission) Quiet() bool { return c.alwaysQuiet || c.Cluster.Quiet() }

func (c *lateSubmission) Ask(id txnid.ID, ev func(shard.Token) shard.Event, answer func(*shard.Reply)) {
	if s := c.pending; s != nil {
		c.pending = nil
		c.Cluster.Ask(id, func(t shard.Token) shard.Event {
			return &shard.Submit{Token: t, ID: id, Digest: [32]byte{1}, Begin: s.submit, Wait: shard.WaitNone}
		}, func(*shard.Reply) { c.Ask(id, ev, answer) })
		return
	}
	c.Cluster.Ask(id, ev, func(r *shard.Reply) {
		c.responses = append(c.responses, outcomeOf(r))
		answer(r)
	})
}

// Few seeds delay a submission beyond the end of their run. The auditor must accept such a run, and still reject a
// transaction that stays open in a quiet cluster.
func TestLateSubmissionMayBeginAfterTheClusterIsQuiet(t *testing.T) {
	for alwaysQuiet, want := range map[bool]string{false: "", true: "is still open"} {
		w := newWorld(0, Options{Services: 1, Keys: 1, Shards: 1}, nil)
		c := &lateSubmission{alwaysQuiet: alwaysQuiet}
		got := w.Run(func() {
			c.Cluster = alone(w)
			w.cluster = c
			w.heal()
			w.until(c.Cluster.Quiet, 600_000_000)
			for c.pending == nil || c.pending.whole { // an interactive transaction stays open until its idle timeout
				c.pending = w.newSubject()
			}
			w.requireEnded(new(linear.Status), []*subject{c.pending})
		}).Failure
		if len(c.responses) == 0 || c.responses[0] != linear.Open {
			t.Fatalf("the script does not reach its case: the responses are %v, and the auditor reports %q", c.responses, got)
		}
		if (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("the auditor reports %q, want %q", got, want)
		}
	}
}
