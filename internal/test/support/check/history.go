package check

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
)

// Status is a transaction's outcome as known to its client.
type Status string

// The statuses of events. Invoked marks the start of a transaction; the others are outcomes.
const (
	Invoked   Status = "invoke"
	Committed Status = "ok"
	Aborted   Status = "fail"
	Unknown   Status = "info"
)

// Mop is a micro-operation on a list: an append, or a read with its result.
type Mop struct {
	Append bool    `json:"append,omitempty"`
	Key    string  `json:"key"`
	Value  int64   `json:"value,omitempty"` // the appended value; positive and unique per key
	List   []int64 `json:"list,omitempty"`  // the result of a read
	// Commutes marks an append whose position among adjacent such appends means nothing; see replay.Normalize.
	Commutes bool `json:"commutes,omitempty"`
}

// Event is one entry of a history. A history lists its events in real-time order.
type Event struct {
	Process int    `json:"process"`
	Status  Status `json:"status"`
	Mops    []Mop  `json:"mops,omitempty"`
	ID      string `json:"id,omitempty"` // the coordinator's transaction id; optional, only with Invoked
}

// Txn is a transaction as observed by its client.
type Txn struct {
	ID       string // the coordinator's transaction id; may be empty
	Process  int
	Status   Status
	Mops     []Mop
	Invoked  int // position of its invocation in the history
	Answered int // position of its completion; endless if the outcome is unknown
}

const endless = int(^uint(0) >> 1)

// ErrHistory is wrapped by the errors of Pair. It means that the history is malformed, which indicates a
// bug in the recorder and says nothing about the transactions.
var ErrHistory = errors.New("not a history")

// Pair matches invocations with completions to form transactions. It checks that the history is well
// formed: each process runs one transaction at a time and ends only what it began, and no value is
// appended to a key twice.
func Pair(events []Event) ([]Txn, error) {
	var txns []Txn
	open := map[int]int{}
	appended := map[version]bool{}
	for i, e := range events {
		at, begun := open[e.Process]
		switch {
		case e.Status == Invoked && begun:
			return nil, fmt.Errorf("%w: event %d: process %d begins while its last one is open", ErrHistory, i, e.Process)
		case e.Status == Invoked:
			open[e.Process] = len(txns)
			txns = append(txns, Txn{ID: e.ID, Process: e.Process, Status: Unknown, Mops: e.Mops, Invoked: i, Answered: endless})
			for _, m := range e.Mops {
				v := version{m.Key, m.Value}
				if m.Append && (m.Value <= 0 || appended[v]) {
					return nil, fmt.Errorf("%w: event %d: %d is appended to %s twice, or is not above 0", ErrHistory, i, m.Value, m.Key)
				}
				appended[v] = appended[v] || m.Append
			}
			continue
		case !begun:
			return nil, fmt.Errorf("%w: event %d: process %d has a completion without an invocation", ErrHistory, i, e.Process)
		case e.Status != Committed && e.Status != Aborted && e.Status != Unknown:
			return nil, fmt.Errorf("%w: event %d: status %q", ErrHistory, i, e.Status)
		}
		delete(open, e.Process)
		t := &txns[at]
		t.Status = e.Status
		if t.Status == Unknown {
			continue
		}
		t.Answered = i
		if t.Status == Committed {
			if !same(t.Mops, e.Mops) {
				return nil, fmt.Errorf("%w: event %d: process %d completes operations that differ from those it invoked", ErrHistory, i, e.Process)
			}
			t.Mops = e.Mops
		}
	}
	return txns, nil
}

func same(asked, answered []Mop) bool {
	if len(asked) != len(answered) {
		return false
	}
	for i := range asked {
		if a, b := &asked[i], &answered[i]; a.Append != b.Append || a.Key != b.Key || a.Value != b.Value {
			return false
		}
	}
	return true
}

// Recorder records a history. It is safe for concurrent use. Callers record an invocation before sending
// the request and a completion after receiving the response, so the history never implies a real-time
// order that did not exist.
type Recorder struct {
	mu     sync.Mutex
	events []Event
}

// Begin records that a process begins a transaction. The results of its reads are not yet known.
func (r *Recorder) Begin(process int, mops []Mop) { r.BeginAs(process, "", mops) }

// BeginAs is like Begin but also records the transaction's id, which identifies the coordinator's record
// of it.
func (r *Recorder) BeginAs(process int, id string, mops []Mop) {
	r.add(Event{Process: process, Status: Invoked, Mops: bare(mops), ID: id})
}

// End records the outcome that a client received, along with the results of its reads.
func (r *Recorder) End(process int, outcome Status, mops []Mop) {
	if outcome != Committed {
		mops = nil
	}
	r.add(Event{Process: process, Status: outcome, Mops: mops})
}

func (r *Recorder) add(e Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, e)
}

// Events returns a copy of the events recorded so far.
func (r *Recorder) Events() []Event {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]Event(nil), r.events...)
}

func bare(mops []Mop) []Mop {
	out := make([]Mop, len(mops))
	for i, m := range mops {
		out[i] = Mop{Append: m.Append, Key: m.Key, Value: m.Value, Commutes: m.Commutes}
	}
	return out
}

// maxLineBytes limits the size of one event in a history file.
const maxLineBytes = 16 << 20

// Write writes a history as JSON, one event per line.
func Write(w io.Writer, events []Event) error {
	enc := json.NewEncoder(w)
	for i := range events {
		if err := enc.Encode(&events[i]); err != nil {
			return err
		}
	}
	return nil
}

// Read reads a history in the format of Write.
func Read(r io.Reader) ([]Event, error) {
	var events []Event
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxLineBytes)
	for lines.Scan() {
		var e Event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			return nil, fmt.Errorf("%w: line %d: %w", ErrHistory, len(events)+1, err)
		}
		events = append(events, e)
	}
	return events, lines.Err()
}
