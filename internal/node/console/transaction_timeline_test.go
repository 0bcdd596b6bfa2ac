//go:build integration

package console

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

func TestTimelinePositionsEachPhase(t *testing.T) {
	at := time.UnixMilli
	pay := func(state wire.BranchState) wire.Branch {
		return wire.Branch{Service: "pay", Action: "charge", When: "before_commit", State: state}
	}
	mail := func(state wire.BranchState) wire.Branch {
		return wire.Branch{Service: "mail", Action: "send", When: "after_commit", State: state}
	}
	bank := func(state wire.BranchState) wire.Branch { return wire.Branch{Service: "bank", State: state} }
	inStep, failing, settled := pay("done"), mail("acting"), bank("committed")
	inStep.Action, inStep.InStep = "reserve", true
	failing.LastError, failing.FailingSince = "status 503", at(300_000)
	settled.Settlement = &wire.Settlement{At: at(100)}
	ended := func(abort *wire.Abort, branches ...wire.Branch) wire.Transaction {
		return wire.Transaction{Began: at(0), Granted: at(20), Decided: at(50), Ended: at(100), Abort: abort, Branches: branches}
	}
	interactive := ended(nil, inStep, pay("done"), wire.Branch{Service: "shop", Action: "ask", When: "check", State: "done"})
	interactive.Interactive = true
	onePhase := ended(nil, bank("committed"))
	onePhase.OnePhase = true

	for name, c := range map[string]struct {
		tx   wire.Transaction
		want string
	}{
		"never began":        {wire.Transaction{State: "aborted"}, ""},
		"waiting":            {wire.Transaction{Began: at(0), Branches: []wire.Branch{bank("waiting")}}, "Wait for keys 0.0%+100.0% 10 min so far"},
		"a clock runs ahead": {wire.Transaction{Began: at(700_000)}, "Wait for keys 0.0%+0.4% 0 ms so far"},
		"each action is in its phase": {ended(nil, bank("committed"), pay("done"), mail("done")), `
			Wait for keys 0.0%+20.0% 20 ms
			Prepare and decide 20.0%+30.0% 30 ms
			- pay/charge 20.0%+30.0% within 30 ms
			Commit 50.0%+50.0% 50 ms
			- bank 50.0%+50.0% within 50 ms
			After the commit + not timed
			- mail/send + done`},
		"an undo follows the decision": {ended(&wire.Abort{}, pay("undone"), pay("refused"), pay("not_contacted"), bank("refused"), mail("not_contacted")), `
			Wait for keys 0.0%+20.0% 20 ms
			Prepare and decide 20.0%+30.0% 30 ms
			- pay/charge 20.0%+30.0% within 30 ms
			- pay/charge 20.0%+30.0% within 30 ms
			- bank 20.0%+30.0% within 30 ms
			Roll back 50.0%+50.0% 50 ms
			- undo pay/charge 50.0%+50.0% within 50 ms`},
		"steps": {interactive, `
			Steps and decision 0.0%+50.0% 50 ms
			- step pay/reserve 0.0%+50.0% within 50 ms
			- check shop/ask 0.0%+50.0% within 50 ms
			- pay/charge 20.0%+30.0% within 30 ms
			Commit 50.0%+50.0% 50 ms`},
		"between steps": {wire.Transaction{State: "active", Interactive: true, Began: at(0), Granted: at(20), Branches: []wire.Branch{inStep, pay("waiting")}}, `
			Client steps 0.0%+100.0% 10 min so far
			- step pay/reserve + responded`},
		"one phase": {onePhase, `
			Wait for keys 0.0%+20.0% 20 ms
			Prepare and decide 20.0%+30.0% 30 ms
			- bank 20.0%+30.0% within 30 ms
			Commit 50.0%+50.0% 50 ms`},
		"settled": {ended(nil, settled), `
			Wait for keys 0.0%+20.0% 20 ms
			Prepare and decide 20.0%+30.0% 30 ms
			Commit 50.0%+50.0% 50 ms
			- bank 50.0%+50.0% settled manually`},
		"undecided": {wire.Transaction{Began: at(0), Granted: at(60_000), Branches: []wire.Branch{bank("prepared"), bank("preparing"), pay("acting"), pay("waiting")}}, `
			Wait for keys 0.0%+10.0% 1 min
			Prepare and decide 10.0%+90.0% 9 min so far
			- bank + responded
			- bank 10.0%+90.0% 9 min so far
			- pay/charge 10.0%+90.0% pending`},
		"seconds are shorter than minutes": {wire.Transaction{Began: at(0), Granted: at(20), Decided: at(6000), Branches: []wire.Branch{bank("committed"), bank("committing"), mail("waiting")}}, `
			Wait for keys 0.0%+0.4% 20 ms
			Prepare and decide 0.0%+1.0% 5 s
			Commit 1.0%+99.0% 9 min so far
			- bank + responded
			- bank 1.0%+99.0% 9 min so far`},
		"undelivered messages": {ended(nil, failing, mail("waiting")), `
			Wait for keys 0.0%+0.4% 20 ms
			Prepare and decide 0.0%+0.4% 30 ms
			Commit 0.0%+0.4% 50 ms
			After the commit 0.0%+100.0% 9 min so far
			- mail/send 50.0%+50.0% 5 min so far
			- mail/send + waiting`},
	} {
		var lines []string
		for _, b := range timelineOf(&c.tx, at(600_000)).Bars {
			lines = append(lines, fmt.Sprintf("%s %s+%s %s", cmp.Or(b.Phase, "- "+b.Call), b.X, b.Width, strings.ReplaceAll(b.Length, "\u00a0", " ")))
		}
		if got, want := strings.Join(lines, "\n"), strings.TrimSpace(strings.ReplaceAll(c.want, "\t", "")); got != want {
			t.Errorf("%s:\n%s\nwant:\n%s", name, got, want)
		}
	}
}
