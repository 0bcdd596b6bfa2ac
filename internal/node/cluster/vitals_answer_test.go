package cluster

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func TestProblemsPassBetweenThisVersionAndThePreviousRelease(t *testing.T) {
	lists := map[problem.Kind]string{
		problem.DisabledOperations: "DisabledOperations", problem.UnsafeOperations: "UnsafeOperations",
		problem.ExposedOperations: "ExposedOperations", problem.Incidents: "Incidents", problem.OverdueHolds: "OverdueHolds",
		problem.RowlessHolds: "RowlessHolds", problem.UnusableFile: "UnusableOperations",
		problem.DifferentStatements: "DifferentStatements", problem.LocalCommitsOff: "LocalCommitsOff",
	}
	for kind, list := range lists {
		want := []problem.Problem{{Kind: kind, Service: "a", Count: 2, Names: []string{"x"}, Error: "why", Instance: "one"}}
		var old vitalsAnswer
		sentByOld := `{"` + list + `":[{"Service":"a","Count":2,"Names":["x"],"Error":"why","Instance":"one"}]}`
		testkit.NoError(t, json.Unmarshal([]byte(sentByOld), &old))
		v := old.vitals()
		if !reflect.DeepEqual(v.Problems, want) {
			t.Errorf("from the previous release's %s: %+v, want %+v", list, v.Problems, want)
		}

		sent := testkit.Value(json.Marshal(newVitalsAnswer(&v)))(t)
		var fields map[string]json.RawMessage
		var readByOld []problem.Problem
		testkit.NoError(t, json.Unmarshal(sent, &fields))
		testkit.NoError(t, json.Unmarshal(fields[list], &readByOld))
		if !reflect.DeepEqual(readByOld, want) {
			t.Errorf("the previous release reads %+v in %s, want %+v", readByOld, list, want)
		}

		var current vitalsAnswer
		testkit.NoError(t, json.Unmarshal(sent, &current))
		if got := current.vitals().Problems; !reflect.DeepEqual(got, want) {
			t.Errorf("this version reads %+v, want %+v", got, want)
		}
	}
}
