// Package transitions checks a participant against the transitions of package outcome. It sends every kind of call
// to a branch in every state, and compares the response, the branch's later behavior and the work's effect with
// outcome.Next. Its own tests cover the Go SDK and the agents, including their fast paths, groups and Redis scripts.
// Those of sdk/sql cover the SQL functions.
package transitions

import (
	"net/http"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/outcome"
)

// Cluster is the coordinator cluster of all calls, and Service is their service.
const (
	Cluster = "c0ffee00c0ffee00c0ffee00c0ffee00"
	Service = "bank"
)

// Target is a participant that serves no other calls.
type Target struct {
	Handler http.Handler
	// Yes, No and ReadOnly are payloads with those votes. ReadOnly is empty if the participant never votes so.
	Yes, No, ReadOnly string
	// Effects counts the Yes payloads that have taken effect. It is called when no branch is prepared.
	Effects func() int
	// Hidden means that a prepared branch is a prepared transaction, whose row can be neither read nor updated.
	Hidden bool
	// Action names an undoable action that takes Yes and No, if there is one.
	Action string
}

// call is a call without its transaction.
type call struct {
	kind        outcome.Kind
	stamp       outcome.Stamp
	payload     string
	onePhase    bool
	corrupt     bool // the digest is wrong
	afterCommit bool
}

var (
	usual  = outcome.Stamp{Term: 2, Token: "t2"}
	newest = outcome.Stamp{Term: 9, Token: "t9"}
	stamps = []outcome.Stamp{usual, {Term: 1, Token: "t2"}, {Term: 2, Token: "t1"}, {Term: 3, Token: "t2"}, {Term: 2, Token: "t3"}, {Term: 2}}
)

// Run runs all cases.
func Run(t *testing.T, target Target) {
	r := &runner{Target: target, t: t, effects: target.Effects()}
	prepares := []call{{kind: outcome.Prepare, stamp: usual, payload: r.Yes, corrupt: true}}
	for _, payload := range []string{r.Yes, r.No, r.ReadOnly} {
		if payload != "" {
			prepares = append(prepares,
				call{kind: outcome.Prepare, stamp: usual, payload: payload},
				call{kind: outcome.Prepare, stamp: usual, payload: payload, onePhase: true})
		}
	}
	r.explore(prepares, outcome.Prepare, outcome.Commit, outcome.Rollback)
	if r.Action != "" {
		refusals := []call{{kind: outcome.Do, stamp: usual, payload: r.No}, {kind: outcome.Do, stamp: usual, payload: r.No, afterCommit: true}}
		r.explore(refusals, outcome.Do, outcome.Undo)
	}
	t.Logf("%d cases", r.cases)
}

type runner struct {
	Target
	t       *testing.T
	cases   int
	effects int // the expected number
}

// explore tries every call in every state that the calls can reach. To the given calls it adds each of kinds with
// each stamp. The first kind begins a branch, and the last one reverses it.
func (r *runner) explore(calls []call, kinds ...outcome.Kind) {
	for _, kind := range kinds {
		for _, stamp := range stamps {
			calls = append(calls, call{kind: kind, stamp: stamp, payload: r.Yes})
		}
	}
	// These reveal the row that a case has left, including its stamp, and then end the branch.
	probes := []call{
		{kind: kinds[0], stamp: outcome.Stamp{Term: 2, Token: "t1"}, payload: r.Yes},
		{kind: kinds[0], stamp: usual, payload: r.Yes},
		{kind: kinds[len(kinds)-1], stamp: newest, payload: r.Yes},
	}
	if kinds[0] == outcome.Prepare {
		probes = slices.Insert(probes, 0, call{kind: outcome.Status, stamp: usual})
	}
	type state struct {
		name     string
		onePhase bool
	}
	reached := map[state]bool{{}: true}
	for paths := [][]call{nil}; len(paths) > 0; paths = paths[1:] {
		for _, c := range calls {
			path := append(slices.Clip(paths[0]), c)
			row := r.runCase(slices.Concat(path, probes), false)[len(path)-1]
			if next := (state{row.State, row.OnePhase}); !reached[next] && !c.corrupt {
				reached[next] = true
				paths = append(paths, path)
			}
		}
	}
	for _, c := range calls {
		r.runCase(append([]call{c}, probes...), true)
	}
}

// runCase sends the calls to a new branch, and returns the expected row after each.
func (r *runner) runCase(calls []call, forgotten bool) (rows []outcome.Row) {
	r.cases++
	id := transactionID(r.cases, forgotten)
	var row outcome.Row
	for i, c := range calls {
		step := r.expect(row, c, forgotten)
		if got := r.send(id, c); got != step.Response.Value {
			r.t.Fatalf("response = %s, want %s\nrow: %+v\nforgotten: %t\ncalls: %+v", got, step.Response.Value, row, forgotten, calls[:i+1])
		}
		row = step.Row
		rows = append(rows, row)
	}
	if row.State == outcome.Committed {
		r.effects++
	}
	if got := r.Effects(); got != r.effects {
		r.t.Fatalf("%d effects, want %d\nforgotten: %t\ncalls: %+v", got, r.effects, forgotten, calls)
	}
	return rows
}

// expect returns the transition that the rules require.
func (r *runner) expect(row outcome.Row, c call, forgotten bool) outcome.Step {
	model := outcome.Call{
		Kind: c.kind, Stamp: c.stamp, Forgotten: forgotten, Retried: c.afterCommit,
		Content: outcome.Content{Digest: c.payload, OpCount: 1, OnePhase: c.onePhase || c.kind == outcome.Do},
	}
	switch {
	case c.corrupt:
		model.Mismatch = "corrupt"
	case c.payload == r.No:
		model.Verdict.Value = outcome.No
	case c.payload == r.ReadOnly:
		model.Verdict.Value = outcome.ReadOnly
	}
	if r.Hidden && row.State == outcome.Prepared {
		if c.kind == outcome.Rollback {
			row.Stamp = c.stamp // the tombstone is a new row
		}
		model.Stamp = row.Stamp
	}
	step, err := outcome.Next(row, model)
	if err != nil {
		return outcome.Step{Row: row, Response: outcome.Response{Value: stale}}
	}
	return step
}
