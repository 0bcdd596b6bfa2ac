package bench

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
)

// orderKeys is the number of order keys that events are spread over.
const orderKeys = 1000

// stallTimeout is how long the consumer may receive nothing while committed events are outstanding.
const stallTimeout = time.Minute

// event is one message on its way from a client to the consumer.
type event struct {
	key   int
	value string // JSON

	began, committed, received time.Time
	// committedLocally is set for a local commit, whose client gets its response well after its database has committed.
	committedLocally time.Time
}

// delay returns the time from the commit to the consumer, which may get the event before the client gets its response.
func (e *event) delay() time.Duration {
	return max(e.received.Sub(cmp.Or(e.committedLocally, e.committed)), 0)
}

// eventLog audits the consumer: it must receive exactly the committed events, and those of each key in commit
// order. Only one client at a time uses a key, so that the commit order is known.
type eventLog struct {
	padding      string
	allowRepeats bool

	mu      sync.Mutex
	keys    [orderKeys]keyLog
	current []*event // committed since the last drain
	repeats int
	err     error // the first violation
}

type keyLog struct {
	busy    bool
	next    int      // sequence number of the next event that the consumer must receive
	pending []*event // that event and its successors
}

func newEventLog(payload int, allowRepeats bool) *eventLog {
	return &eventLog{padding: strings.Repeat("x", max(payload-len(`{"key":999,"seq":99,"pad":""}`), 0)), allowRepeats: allowRepeats}
}

// begin returns the next event of a random key that no other client is using.
func (l *eventLog) begin() *event {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := rand.IntN(orderKeys)
	for l.keys[key].busy {
		key = rand.IntN(orderKeys)
	}
	k := &l.keys[key]
	e := &event{key: key, value: fmt.Sprintf(`{"key":%d,"seq":%d,"pad":"%s"}`, key, k.next+len(k.pending), l.padding), began: time.Now()}
	k.busy, k.pending = true, append(k.pending, e)
	return e
}

// end records whether the event's transaction committed.
func (l *eventLog) end(e *event, committed bool) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	k := &l.keys[e.key]
	k.busy = false
	switch {
	case committed:
		e.committed, l.current = now, append(l.current, e)
	case e.received.IsZero():
		k.pending = k.pending[:len(k.pending)-1]
	default:
		l.fail("the consumer received an event of key %d whose transaction did not commit", e.key)
	}
}

func (l *eventLog) receive(value []byte) {
	now := time.Now()
	var m struct{ Key, Seq uint }
	err := json.Unmarshal(value, &m)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil || m.Key >= orderKeys {
		l.fail("the consumer received %.100q, which no client sent", value)
		return
	}
	switch k, seq := &l.keys[m.Key], int(m.Seq); {
	case seq < k.next && l.allowRepeats:
		l.repeats++
	case seq < k.next:
		l.fail("the consumer received event %d of key %d twice", seq, m.Key)
	case seq > k.next:
		l.fail("the consumer received event %d of key %d before event %d", seq, m.Key, k.next)
	case len(k.pending) == 0 || k.pending[0].value != string(value):
		l.fail("the consumer received %.100q, which no client sent", value)
	default:
		k.pending[0].received = now
		k.next, k.pending = k.next+1, k.pending[1:]
	}
}

func (l *eventLog) fail(format string, args ...any) {
	if l.err == nil {
		l.err = fmt.Errorf("%w: %s", errAudit, fmt.Sprintf(format, args...))
	}
}

// outstanding returns the number of events that have not been received, and the first violation.
func (l *eventLog) outstanding() (n int, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.keys {
		n += len(l.keys[i].pending)
	}
	return n, l.err
}

// drain waits until the consumer has received all events, and returns those since the last drain. No client may
// be running.
func (l *eventLog) drain(ctx context.Context) ([]*event, error) {
	for last, since := 0, time.Now(); ; {
		n, err := l.outstanding()
		switch {
		case err != nil:
			return nil, err
		case n == 0:
			events := l.current
			l.current = nil
			return events, nil
		case n != last:
			last, since = n, time.Now()
		case time.Since(since) > stallTimeout:
			return nil, fmt.Errorf("%w: %d committed events did not reach the consumer", errAudit, n)
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
