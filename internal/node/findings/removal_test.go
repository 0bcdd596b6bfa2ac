package findings

import (
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// stalledRemoval has the dead n2, whose removal waits for the dead spare n4, beside the drained voter n3.
func stalledRemoval() *Snapshot {
	return &Snapshot{Cluster: wire.Cluster{Members: []wire.Member{
		{ID: "n1@1", Name: "n1", State: wire.MemberUp},
		{ID: "n2@2", Name: "n2", State: wire.MemberDown, Leaving: true, RemovalObstacle: "n4 is down", RemovalWaitsFor: []string{"n4@4"}},
		{ID: "n3@3", Name: "n3", State: wire.MemberUp, Draining: true},
		{ID: "n4@4", Name: "n4", State: wire.MemberDown},
	}}}
}

func TestWaitingRemovalAdvisesOnlyOnItsObstacles(t *testing.T) {
	var cases []string
	for _, r := range stalledRemoval().removalsWaiting()[0].Remedies {
		cases = append(cases, r.Case)
	}
	if got := strings.Join(cases, "; "); !strings.Contains(got, "n4 is down") || strings.Contains(got, "n3") {
		t.Errorf("cases = %q, want one for n4 and none for n3", got)
	}
}

func TestDeadNodeDoesNotCountOnARemovalThatWaits(t *testing.T) {
	s := stalledRemoval()
	if got := s.nodeDown(&s.Cluster.Members[1]).Outlook; !strings.Contains(got, "waits because n4 is down") {
		t.Errorf("outlook = %q, want it to say why the removal waits", got)
	}
	if got := s.removalsWaiting()[0].Affected[0].Text; !strings.Contains(got, "is down") {
		t.Errorf("affected = %q, want it to say that the node is down", got)
	}
}
