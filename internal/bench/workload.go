package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// workload defines the participants and what the transactions do at them.
type workload interface {
	// setUp does the setup that must precede the coordinator's start, and returns additional flags for it.
	setUp(ctx context.Context, dir string) (serveFlags []string, err error)
	// start starts the participants, and returns when they are registered.
	start(ctx context.Context, b *run) error
	// operation appends a branch's JSON payload to dst, and returns the key that the branch locks. id is
	// the transaction's ID.
	operation(dst *strings.Builder, branch int, id string) (key string)
	// floor measures the minimum work that a transaction needs, for the given duration.
	floor(ctx context.Context, b *run, perTxn resourceUsage, duration time.Duration) (floor, error)
	// audit returns an error unless each transaction since the last reset took effect exactly once at
	// every participant. It waits for the last ones to finish.
	audit(ctx context.Context, transactions int) error
	reset(ctx context.Context) error
	cpuUs() (float64, error) // CPU time of the participants' processes
	stop()
}

// shape describes the minimum calls and appends of a transaction over HTTP services, and what the audit
// expects of it.
type shape struct {
	calls int // including the client's request
	// The sequential calls and appends that the client waits for.
	awaitedCalls, awaitedAppends int
	branches, audited            string
}

func shapeOf(branches int, actions bool) shape {
	if actions { // an append before the first action, and one after each
		return shape{1 + branches, 1 + branches, 1 + branches, "actions", "done exactly once and in order"}
	}
	return shape{1 + 2*branches, 3, 2, "participants", "committed exactly once"}
}

// floor is one measurement of the baseline: the minimum work that a transaction needs.
type floor struct {
	txnRate       float64
	callRate      float64
	appendRate    float64
	callLatencies []time.Duration
	appendLatency time.Duration
}

// NewID returns a random id with the current time.
func NewID() txnid.ID {
	var random [10]byte
	_, _ = rand.Read(random[:]) // never returns an error; it crashes the process instead
	return txnid.New(uint64(time.Now().UnixMilli()), random)
}

// nextSubmission returns the id and the body of a new transaction.
func (b *run) nextSubmission() (txnid.ID, string) {
	id := NewID()
	if !b.keyed {
		return id, b.submission(id)
	}
	key := id.String()
	id = id.ForKey(key)
	return id, `{"idempotency_key":"` + key + `",` + b.submission(id)[1:]
}

// submission returns the JSON body of a transaction that has one operation at each service.
func (b *run) submission(of txnid.ID) string {
	id := of.String()
	var s strings.Builder
	s.Grow(256 + b.cfg.Branches*(192+b.cfg.Payload+64*b.cfg.Keys))
	s.WriteString(`{"id":"`)
	s.WriteString(id)
	s.WriteString(`","wait":"`)
	s.WriteString(cmp.Or(b.wait, "decided"))
	s.WriteString(`","operations":[`)
	for i := range b.cfg.Branches {
		if i > 0 {
			s.WriteByte(',')
		}
		s.WriteString(`{"service":"`)
		s.WriteString(service(i))
		if b.cfg.Actions {
			s.WriteString(`","action":"` + actionName)
		}
		s.WriteString(`","payload":`)
		key := b.work.operation(&s, i, id)
		for k := range b.cfg.Keys {
			if k == 0 {
				s.WriteString(`,"locks":[`)
			} else {
				s.WriteByte(',')
			}
			s.WriteString(`{"key":"`)
			s.WriteString(key)
			if k > 0 {
				s.WriteByte('-')
				s.WriteString(strconv.Itoa(k))
			}
			s.WriteString(`"}`)
		}
		if b.cfg.Keys > 0 {
			s.WriteByte(']')
		}
		s.WriteByte('}')
	}
	s.WriteString(`]}`)
	return s.String()
}
