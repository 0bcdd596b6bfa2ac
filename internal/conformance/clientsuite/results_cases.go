package clientsuite

import (
	"encoding/json"
	"maps"

	"github.com/assent-tx/assent/internal/conformance"
)

const resultsFeature = "results"

// resultsCases submit an operation and an action, and replace what the response says about their results.
func resultsCases() (cases []clientCase) {
	type object = map[string]any
	const omitted = ""
	seat, charge, flagged := object{"results": []any{"12A"}}, object{"result": "ch_1"}, object{"results_omitted": true}
	for _, c := range []struct {
		name     string
		branches []object // nil for a replay from a key file
		read     bool
		want     string
	}{
		{"results are returned", []object{seat, charge}, true, `["12A","ch_1"]`},
		{"no results are no error", []object{{}, {}}, true, `[null,null]`},
		{"omitted payloads are no error", []object{seat, {"result": "ch_1", "results_omitted": true}}, true, `["12A","ch_1"]`},
		{"reading omitted results fails", []object{flagged, charge}, true, omitted},
		{"reading an action's omitted result fails", []object{seat, flagged}, true, omitted},
		{"reading omitted branches fails", nil, true, omitted},
		{"omitted results do not affect a program that ignores them", []object{flagged, flagged}, false, "null"},
		{"omitted branches do not affect a program that ignores them", nil, false, "null"},
	} {
		play := func(s *scene) {
			s.inject(func(x *exchange) *reply {
				if !x.transactional() {
					return x.forward()
				}
				return x.forward().edit(func(t object) { replaceResults(t, c.branches) })
			})
			r := submit(s.op(bank), s.action("book"))
			r.Submit.Read = c.read
			got := s.play(r, committed)
			equal(s, "omitted", got.Omitted, c.want == omitted)
			if text, err := json.Marshal(got.Results); c.want != omitted && (err != nil || !conformance.SameJSON(text, []byte(c.want))) {
				s.Fatalf("the results are %s; want %s", text, c.want)
			}
		}
		cases = append(cases, clientCase{name: "submit: " + c.name, doc: resultsDoc, needs: []string{"submit", resultsFeature}, run: play})
	}
	return append(cases, clientCase{name: "run: a step with omitted results fails", doc: resultsDoc, needs: []string{"run"}, run: omitStep})
}

func omitStep(s *scene) {
	s.inject(once(stepRequest, func(x *exchange) *reply {
		return x.forward().edit(func(step map[string]any) {
			delete(step, "results")
			step["results_omitted"] = true
		})
	}))
	s.play(run(step{Now: s.op(bank)}), thrown, aborted)
}

// replaceResults gives each branch of a transaction the fields about its results. Without any, it omits the branches.
func replaceResults(t map[string]any, fields []map[string]any) {
	branches, _ := t["branches"].([]any) // an error has none
	if fields == nil && len(branches) > 0 {
		t["branches"], t["results_omitted"] = []any{}, true
	}
	for i := range min(len(branches), len(fields)) {
		if b, ok := branches[i].(map[string]any); ok {
			delete(b, "result")
			maps.Copy(b, fields[i])
		}
	}
}
