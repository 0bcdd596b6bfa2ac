package findings

import (
	"slices"
	"strconv"
	"testing"
	"time"
)

func TestWideOutageHidesNoKindOfFindingAndCountsTheOmitted(t *testing.T) {
	w := calm()
	w.silent(time.Hour)
	w.stop(2)
	s := &Snapshot{At: time.Now(), Cluster: w.cluster, Vitals: w.vitals}
	for i := range 500 {
		w.a.Name = strconv.Itoa(i)
		s.Services = append(s.Services, w.a)
	}
	listed := shorten(s.find())
	if len(listed) != maxFindings {
		t.Fatalf("%d findings are listed", len(listed))
	}
	if !slices.ContainsFunc(listed, func(f Finding) bool { return f.Kind == NodeDown }) {
		t.Error("the node that is down is not listed")
	}
	if last := listed[maxFindings-1]; last.Cause != "302 more findings are not listed" {
		t.Errorf("the last finding: %+v", last)
	}
}
