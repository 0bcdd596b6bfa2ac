package findings

import (
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestInstancesAreReportedSoonOnlyIfAnOrderOrAFailoverNeedsThem(t *testing.T) {
	now := time.Now()
	since := now.Add(-40 * time.Second)
	type change = func(*Snapshot)
	fail := func(lastError string, instances ...int) change {
		return func(s *Snapshot) {
			for _, i := range instances {
				s.Services[0].Instances[i].Health = wire.InstanceHealth{FailingSince: since, LastError: lastError, Confirmed: true}
			}
		}
	}
	inside := func(s *Snapshot) { s.Vitals[0].RedundantAgents = []wire.RedundantAgent{{Service: "bank"}} }
	dropped := func(s *Snapshot) {
		s.Vitals[1].RedundantAgents = []wire.RedundantAgent{{Service: "bank", Missing: true}}
	}
	alone := func(s *Snapshot) {
		inside(s)
		s.Services[0].Instances = s.Services[0].Instances[:1]
	}
	sqlAgent := func(s *Snapshot) { s.Services[0].Actions = []wire.Action{{Name: "assent.check.postgres"}} }
	allDead, slow := fail("refused", 0, 1, 2), rm.TimedOut(rm.Status, time.Second).Reason
	callsFailed := func(s *Snapshot) { s.Services[0].Health.Failures = minFailures }
	unconfirmed := func(s *Snapshot) { s.Services[0].Instances[1].Health.Confirmed = false }
	for name, c := range map[string]struct {
		want    Kind
		advice  string
		changes []change
	}{
		"scaled to zero":             {"notice " + InstanceFailing, "", []change{allDead}},
		"scaled to zero long ago":    {"notice " + InstanceFailing, "", []change{allDead, func(s *Snapshot) { s.At = now.Add(time.Hour) }}},
		"all hang":                   {InstanceFailing, "log", []change{fail(slow, 0, 1, 2)}},
		"all SQL agents are dead":    {InstanceFailing, "log", []change{allDead, sqlAgent}},
		"no node has its agent":      {InstanceFailing, "--config", []change{allDead, dropped}},
		"one node ever had it":       {"notice " + AgentDown, "another node", []change{alone}},
		"two nodes still have it":    {"", "", []change{inside, dropped}},
		"orders have given up":       {InstanceFailing, "--config", []change{allDead, callsFailed}},
		"orders wait":                {"", "", []change{allDead, callsFailed, func(s *Snapshot) { s.Services[0].OpenTransactions = 1 }}},
		"one hangs":                  {InstanceFailing, "log", []change{fail(slow, 1)}},
		"one call was slow":          {"", "", []change{fail(slow, 1), unconfirmed}},
		"one has the wrong key":      {InstanceFailing, "log", []change{fail(rm.Denied("").Reason, 1)}},
		"crashed ones were replaced": {"", "", []change{fail("refused", 1, 2)}},
		"a canary was killed":        {"", "", []change{fail("refused", 1, 2), inside}},
		"the other agents died":      {InstanceFailing, "--config", []change{fail("refused", 1, 2), inside, dropped}},
		"the other agents left":      {AgentDown, "agents-seen/bank", []change{alone, dropped}},
		"they have just left":        {"notice " + AgentDown, "", []change{alone, dropped, func(s *Snapshot) { s.Vitals[1].Started = now }}},
		"their node is restarting":   {"", "", []change{alone, func(s *Snapshot) { s.Vitals[1].Responded = false }}},
		"one is starting":            {"", "", []change{alone, func(s *Snapshot) { s.Vitals[1].AgentsDown = []wire.AgentDown{{Service: "bank"}} }}},
		"there is only one node":     {"", "", []change{alone, func(s *Snapshot) { s.Vitals = s.Vitals[:1] }}},
	} {
		s := &Snapshot{At: now, Vitals: []wire.Vitals{{Responded: true}, {Responded: true}, {Responded: true}}}
		s.Services = []wire.Service{{Instances: []wire.Instance{{Name: "a"}, {Name: "b"}, {Name: "c"}}}}
		s.Services[0].Name, s.Services[0].Identity = "bank", "5c1f"
		for _, apply := range c.changes {
			apply(s)
		}
		var kinds Kind
		advice := ""
		for _, f := range s.instanceFindings() {
			if f.Severity == Notice {
				kinds += "notice "
			}
			kinds += f.Kind
			for _, r := range f.Remedies {
				advice += r.Advice
			}
		}
		if kinds != c.want || !strings.Contains(advice, c.advice) {
			t.Errorf("%s: found %q with the advice %q, want %q with %q", name, kinds, advice, c.want, c.advice)
		}
	}
}
