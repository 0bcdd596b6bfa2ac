package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/problem"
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
	const diskNeeded = 50 + 3*seeds + 3*(20+2*4)
	disk := func(free uint64) growthReport {
		return growthReport{
			Disk: wire.Disk{Size: 1000, Free: free}, ReservedBytes: 50, LogBytes: 20, Memory: wire.Memory{Use: wire.MemoryUse{Retained: 4}},
		}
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
		"the seeds just fit":   {node: disk(diskNeeded), bound: maxLockCopyBytes},
		"the seeds do not fit": {node: disk(diskNeeded - 1), want: "disk/n2"},
		"the split fails":      {splitErr: errors.New("shard 1: corrupt"), want: "split/"},
	} {
		tc.node.Member = "n2@2"
		bound, err := checkRoom(4, []growthReport{{Member: "n1@1"}, tc.node}, func(bound uint64) (uint64, error) {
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

func TestGrowthNeedsTheOperationsFilesOfAgentsInNodes(t *testing.T) {
	nodes := []growthReport{{Member: "n1@1"}, {Member: "n2@2", Agents: []string{"inside"}}}
	for service, want := range map[string]string{"inside": "restart/n2", "separate": ""} {
		if err := checkOperationsFiles(nodes, []problem.Problem{{Service: service}}); causeAndNode(err) != want {
			t.Errorf("%s: got %v, want %q", service, err, want)
		}
	}
}

func TestGrowthWarnsIfKeysMayFillTheMemory(t *testing.T) {
	small := growthReport{Memory: wire.Memory{Budget: 100, Use: wire.MemoryUse{Retained: 25}}}
	for _, tc := range []struct {
		shards          uint32
		noHistory, want bool
	}{{5, true, true}, {4, true, false}, {5, false, false}} {
		changes := growthChanges(tc.shards, nil, []growthReport{small, {NoHistory: tc.noHistory}})
		if got := slices.ContainsFunc(changes, func(c wire.GrowthChange) bool { return c.Kind == "no_history" }); got != tc.want {
			t.Errorf("%+v: got %+v", tc, changes)
		}
	}
}

func TestGrowthListsTheAgentsThatAreNotBack(t *testing.T) {
	got := agentsNotBack([]wire.Vitals{
		{Name: "n1", Responded: true},
		{Name: "n2", Responded: true, AgentsDown: []wire.AgentDown{{Service: "stock", Error: "secret"}, {Service: "bank"}, {Service: "stock"}}},
		{Name: "n3"},
	})
	const want = "[{agent_down Agents inside node n2 have not started. [bank stock]} " +
		"{node_down Node n3 does not respond, so any agent inside it may be down. []}]"
	if fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
