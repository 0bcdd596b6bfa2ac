package findings

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestAdviceSuggestsOnlyApplicableCommands(t *testing.T) {
	failingInstance := func(change func(*wire.Service)) func(*world) {
		return func(w *world) { w.failingInstance(time.Hour, "refused"); change(&w.a) }
	}
	hazard := func(state, message string) func(*world) {
		return func(w *world) {
			w.byState["hazard"] = []wire.Transaction{{ID: "h", State: wire.TxnState(state), Hazard: true, Branches: []wire.Branch{{Service: "a", Hazard: "unknown"}, {Service: "b", State: wire.BranchState(message)}}}}
		}
	}
	const settle = "assent txn settle ID BRANCH OUTCOME --reason TEXT"
	for name, c := range map[string]struct {
		change     func(*world)
		want, omit string // a whole command, and the beginning of one
	}{
		"the last instance": {failingInstance(func(v *wire.Service) { v.Instances = v.Instances[1:] }), "assent service delete a", "assent service remove-instance"},
		"an instance that is still needed": {
			failingInstance(func(v *wire.Service) { v.Instances[1].Irreplaceable = true }), "assent txn list --service a --oldest-first", "assent service remove-instance",
		},
		"an instance that nothing waits for": {
			failingInstance(func(v *wire.Service) { v.Instances[1].Irreplaceable, v.OpenTransactions = true, 0 }), "assent service remove-instance a pod-2", "assent txn",
		},
		"a hazard that has not ended": {hazard("committing", "committing"), "assent txn get h", "assent txn resolve"},
		"a restored hazard that has ended": {
			func(w *world) { hazard("aborting", "rolled_back")(w); w.byState["hazard"][0].Ended = ago(time.Hour) }, "assent txn resolve h --note TEXT", "assent txn get",
		},
		"a hazard with a held message": {hazard("committed", "held"), "assent txn resolve h --note TEXT --after-commit RUN_OR_DROP", "assent txn get"},
		"a branch at a responsive service": {
			func(w *world) { w.a.Health = wire.ServiceHealth{InDoubt: 1, InDoubtSince: ago(time.Hour)} }, settle + " --force", "assent txn rollback",
		},
		"a stuck undo at a responsive service": {func(w *world) { w.a.Health.Stuck = 1 }, settle + " --force", "assent txn rollback"},
		"only undecided transactions": {
			func(w *world) { w.silent(time.Hour); w.a.Health.InDoubt = 0; w.has("preparing", "p", wire.Branch{}) }, "assent txn rollback ID", "assent txn settle",
		},
		"a node with the name of its replacement": {
			func(w *world) { w.vitals[1].Diverged, w.cluster.Members[0].Name = true, "n2" }, "assent cluster remove n2@2", "assent cluster remove n2@1",
		},
		"a node whose name a replacement may take": {func(w *world) { w.stop(1) }, "assent cluster remove n2@2", "assent cluster drain"},
		"no leader": {
			func(w *world) { w.vitals[1].Diverged, w.cluster.Shards[0].Leader = true, "" }, "assent cluster status", "assent cluster remove",
		},
	} {
		w := calm()
		c.change(w)
		var commands []string
		for _, f := range NewCache(w).Get().Findings {
			for _, remedy := range f.Remedies {
				commands = append(commands, remedy.Command)
			}
		}
		if !slices.Contains(commands, c.want) || slices.ContainsFunc(commands, func(command string) bool { return strings.HasPrefix(command, c.omit) }) {
			t.Errorf("%s: commands = %q, want %q and no %q", name, commands, c.want, c.omit)
		}
	}
}

func TestErrorOfAnAgentIsRedacted(t *testing.T) {
	w := calm()
	w.vitals[0].AgentsDown = []wire.AgentDown{{Service: "a", Since: ago(time.Hour), Error: "secret"}}
	if redacted := fmt.Sprint(*NewCache(w).Get().Redacted(func(string, string) string { return "" })); strings.Contains(redacted, "secret") {
		t.Errorf("the redacted snapshot has the error: %s", redacted)
	}
}

func TestContendedKeyPointsToReservations(t *testing.T) {
	for mode, want := range map[string]string{"X": "lock mode commute", "C": "less often"} {
		remedies := fmt.Sprint(keyQueue([]*wire.Lock{{Service: "a", Key: "k", Waiters: []wire.LockHolder{{Mode: mode}}}}).Remedies)
		if !strings.Contains(remedies, want) || !strings.Contains(remedies, "docs/guides/reservations.md") {
			t.Errorf("waiters in mode %s: advice = %s, want %q and the guide", mode, remedies, want)
		}
	}
}

func TestSilentServiceAdviceFitsItsInstances(t *testing.T) {
	local := wire.Instance{Name: "old", Address: "http://127.0.0.1:35673/commit"}
	remote := wire.Instance{Name: "new", Address: "http://10.0.0.9:8080/commit"}
	for name, c := range map[string]struct {
		instances       []wire.Instance
		config, several bool
	}{
		"nameless":        {nil, false, false},
		"on loopback":     {[]wire.Instance{local}, true, false},
		"on another host": {[]wire.Instance{remote}, false, false},
		"both":            {[]wire.Instance{remote, local}, true, true},
	} {
		for open := range 2 { // without open transactions, the finding is only a notice
			w := calm()
			w.silent(time.Hour)
			w.a.Instances, w.a.Health.InDoubt, w.a.OpenTransactions = c.instances, open, open
			w.a.Identity = "5c1f" // as an agent registers
			remedies := fmt.Sprint(NewCache(w).Get().Findings[0].Remedies)
			if strings.Contains(remedies, "--config") != c.config || strings.Contains(remedies, "new and old") != c.several {
				t.Errorf("%s, %d open: advice = %s", name, open, remedies)
			}
		}
	}
}
