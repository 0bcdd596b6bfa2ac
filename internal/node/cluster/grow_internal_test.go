package cluster

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

// causeAndNode summarizes the rejection of a growth.
func causeAndNode(err error) string {
	if err == nil {
		return ""
	}
	details := wire.ReasonOf(err).Details
	return details["cause"] + "/" + details["node"]
}

func TestGrowthNeedsRoomOnEveryNode(t *testing.T) {
	const lockCopies, seeds = 100, 10
	backlog := func(bytes int64) wire.Memory {
		return wire.Memory{Budget: 1000, Use: wire.MemoryUse{Outbox: bytes, Retained: 750 - bytes}}
	}
	for name, tc := range map[string]struct {
		node     growthReport
		splitErr error
		bound    uint64
		want     string
	}{
		"no limits":            {bound: maxLockCopyBytes},
		"only outcomes":        {node: growthReport{Memory: backlog(0)}, bound: 1000 / 2},
		"the locks just fit":   {node: growthReport{Memory: backlog(300)}, bound: 1000 - 3*300},
		"the locks do not fit": {node: growthReport{Memory: backlog(301)}, want: "memory/n2"},
		"a large backlog":      {node: growthReport{Memory: backlog(400)}, want: "memory/n2"},
		"the seeds just fit":   {node: growthReport{Disk: wire.Disk{Size: 100, MinFree: 50, Free: 50 + 3*seeds}}, bound: maxLockCopyBytes},
		"the seeds do not fit": {node: growthReport{Disk: wire.Disk{Size: 100, MinFree: 50, Free: 49 + 3*seeds}}, want: "disk/n2"},
		"the split fails":      {splitErr: errors.New("shard 1: corrupt"), want: "split/"},
	} {
		tc.node.Member = "n2@2"
		bound, err := checkRoom([]growthReport{{Member: "n1@1"}, tc.node}, func(bound uint64) (uint64, error) {
			if bound < lockCopies {
				return 0, cannotGrow("memory", "", "", "too many locks")
			}
			return seeds, tc.splitErr
		})
		if bound != tc.bound || causeAndNode(err) != tc.want {
			t.Errorf("%s: got %d, %v; want %d, %q", name, bound, err, tc.bound, tc.want)
		}
	}
}

func TestGrowthNeedsAWorkingHistory(t *testing.T) {
	for history, want := range map[*wire.Archive]string{
		{Off: true}:                           "",
		{Gaps: []wire.Gap{{}}}:                "",
		{Gaps: []wire.Gap{{Refilling: true}}}: "history/n1",
		{Failure: "the disk is nearly full"}:  "history/n1",
	} {
		if _, err := growthReportOf(&wire.Vitals{Member: "n1@1", History: history}); causeAndNode(err) != want {
			t.Errorf("%+v: got %v, want %q", history, err, want)
		}
	}
}

func TestGrowthListsTheAffectedServices(t *testing.T) {
	services := []wire.Service{
		{ServiceSpec: wire.ServiceSpec{Name: "db", LockPartitions: 1}},
		{ServiceSpec: wire.ServiceSpec{Name: "mail", Actions: []wire.Action{{}}, CallsPerSecond: new(5.0)}},
		{ServiceSpec: wire.ServiceSpec{Name: "stock", LockPartitions: 4}},
	}
	agents := []wire.RedundantAgent{{Service: "db"}, {Service: "stock", Missing: true}}
	withAgent, err := growthReportOf(&wire.Vitals{History: &wire.Archive{}, RedundantAgents: agents})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, c := range growthChanges(6, services, []growthReport{{}, withAgent, {}}) {
		got[c.Kind] = strings.Join(c.Services, " ")
		if c.Kind == "max_in_flight" && !strings.Contains(c.Message, "3 times") {
			t.Errorf("three nodes can lead, but the message is %q", c.Message)
		}
	}
	want := map[string]string{
		"agents": "db", "max_in_flight": "db mail stock", "messages": "mail", "calls_per_second": "mail", "lock_partitions": "stock",
		"registration": "", "memory_share": "", "shard_limits": "", "cleanup": "",
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	alone := growthChanges(6, services[:1], []growthReport{{}})
	if alone[0].Kind != "one_node" || slices.ContainsFunc(alone, func(c wire.GrowthChange) bool { return len(c.Services) > 0 }) {
		t.Errorf("on one node: got %+v, want a warning and no affected service", alone)
	}
}
