package exhaust

import (
	"crypto/sha256"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
)

// Result holds the statistics of a search.
type Result struct {
	States      int
	Transitions int
	Depth       int // number of choices that lead to the deepest state
	Ends        int // number of terminal states
}

// ViolationError reports a shortest sequence of choices that violates an invariant.
type ViolationError struct {
	Config  string
	Choices []string
	Text    string
}

func (v *ViolationError) Error() string {
	return fmt.Sprintf("%s: %s\nafter %d choices:\n  %s", v.Config, v.Text, len(v.Choices), strings.Join(v.Choices, "\n  "))
}

// model is a state of what is searched: a world, or the two shards of skew.go.
type model interface {
	// choices returns all possible next events, in a deterministic order.
	choices() []choice
	take(*choice)
	// explore is take for a choice that is new in this state.
	explore(*choice)
	// rests checks a state in which no choice changes anything.
	rests()
	fingerprint() [16]byte
	explain(choice) string
}

// found identifies a state by its predecessor and the choice that first led to it.
type found struct {
	from  int32
	depth int32
	by    choice
}

// Search visits every state of a configuration. Any error is a *ViolationError.
func Search(cfg *Config) (Result, error) {
	var res Result
	w, _ := reach(cfg, nil)
	states := []found{{from: -1}}
	seen := map[[16]byte]struct{}{w.fingerprint(): {}}
	var path []choice
	for at := 0; at < len(states); at++ {
		path = path[:0]
		for i := at; states[i].from >= 0; i = int(states[i].from) {
			path = append(path, states[i].by)
		}
		slices.Reverse(path)
		w, err := reach(cfg, path)
		if err != nil {
			return res, explain(cfg, path, err)
		}
		here := w.fingerprint()
		moved := false
		for _, ch := range w.choices() {
			if w == nil {
				if w, err = reach(cfg, path); err != nil {
					return res, explain(cfg, path, err)
				}
			}
			if err := guard(func() { w.explore(&ch) }); err != nil {
				return res, explain(cfg, append(path, ch), err)
			}
			res.Transitions++
			next := w.fingerprint()
			w = nil
			if next == here {
				continue
			}
			moved = true
			if _, ok := seen[next]; !ok {
				seen[next] = struct{}{}
				states = append(states, found{from: int32(at), depth: states[at].depth + 1, by: ch})
			}
		}
		if !moved {
			res.Ends++
			w, err := reach(cfg, path)
			if err == nil {
				err = guard(w.rests)
			}
			if err != nil {
				return res, explain(cfg, path, err)
			}
		}
		res.Depth = int(states[at].depth)
	}
	res.States = len(states)
	return res, nil
}

// reach replays a path from the initial state.
func reach(cfg *Config, path []choice) (w model, err error) {
	err = guard(func() {
		if cfg.Skew {
			w = newSkew(cfg)
		} else {
			w = newWorld(cfg)
		}
		for i := range path {
			w.take(&path[i])
		}
	})
	return w, err
}

func (w *world) explore(ch *choice) {
	w.fresh = true
	w.take(ch)
}

// guard runs f and converts the model's violations and the core's panics into errors.
func guard(f func()) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case violation:
			err = p
		default: // the core panicked
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	f()
	return nil
}

// explain builds a ViolationError from the path that led to a failure.
func explain(cfg *Config, path []choice, cause error) error {
	v := &ViolationError{Config: cfg.Name, Text: cause.Error()}
	w, _ := reach(cfg, nil)
	for _, ch := range path {
		v.Choices = append(v.Choices, w.explain(ch))
		if guard(func() { w.take(&ch) }) != nil {
			break
		}
	}
	return v
}

// fingerprint returns a hash that is equal for states that print the same.
func (w *world) fingerprint() [16]byte {
	b := make([]byte, 0, 8192)
	b = fmt.Appendln(b, w.left, w.raftTerm, w.leader, w.facts, w.rows, w.defects, w.locals, w.restored != nil, w.tip.Expired(w.ids[0]))
	if w.backup != nil {
		b = fmt.Appendln(b, "backup", w.backup.facts, w.load(w.backup.snapshot))
	}
	b = append(b, w.tip.String()...)
	for i, n := range w.nodes {
		if n == nil || !n.claims {
			continue // a follower's state is determined by the log
		}
		b = fmt.Appendln(b, "node", i, n.led)
		b = append(b, n.sh.String()...)
		for _, entry := range n.inFlight {
			b = fmt.Appendln(b, "in flight", w.entryText(entry))
		}
		for _, e := range w.log[n.applied:] {
			b = fmt.Appendln(b, "to apply", e.term, w.entryText(e.data))
		}
		if i == w.leader {
			for t := range w.ids {
				b = fmt.Appendln(b, "expired", n.nowUs >= w.deadlineUs(t))
			}
		}
	}
	for _, entry := range w.stale {
		b = fmt.Appendln(b, "stale", w.entryText(entry))
	}
	var calls []string
	for _, c := range w.calls {
		calls = append(calls, fmt.Sprintln(c.text(), c.from, c.opened, c.replaced, c.inNetwork, c.delivered && w.left.Refusals > 0,
			c.answered, c.answer, c.OnePhase, c.Token))
	}
	slices.Sort(calls)
	for _, c := range calls {
		b = append(b, c...)
	}
	for i := range w.requests {
		if q := &w.requests[i]; q.node >= 0 {
			b = fmt.Appendln(b, *q)
		} else {
			b = fmt.Appendln(b, q.kind, q.txn)
		}
	}
	sum := sha256.Sum256(b)
	return [16]byte(sum[:16])
}
