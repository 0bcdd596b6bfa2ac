package shard

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/assent-tx/assent/internal/core/lock"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

// play runs TestScenarios directives for tests that check one fact of a long scenario.
// Proposals are applied immediately.
type play struct {
	*scenario
	t *testing.T
}

func newPlay(t *testing.T, cfg Config) play {
	return play{newScenario(cfg), t}.do("lead")
}

// do runs directives, separated by semicolons; shows and lacks look at what they printed.
func (p play) do(format string, args ...any) play {
	p.t.Helper()
	return p.perform(true, fmt.Sprintf(format, args...))
}

// doSlowly is like do, but proposals stay in flight until a commit directive.
func (p play) doSlowly(directives string) play {
	p.t.Helper()
	return p.perform(false, directives)
}

func (p play) perform(commit bool, directives string) play {
	p.t.Helper()
	p.out.Reset()
	for line := range strings.SplitSeq(directives, "; ") {
		cmd, words, err := datadriven.ParseLine(line)
		if err != nil {
			p.t.Fatal(err)
		}
		p.run(p.t, &datadriven.TestData{Pos: line, Cmd: cmd, CmdArgs: words})
		for commit && len(p.proposed) > 0 {
			p.commit()
		}
		if err := p.sh.State().Check(); err != nil {
			p.t.Fatalf("%s: %v", line, err)
		}
	}
	return p
}

func (p play) shows(text string) play {
	p.t.Helper()
	if out := p.short(p.out.String()); !strings.Contains(out, text) {
		p.t.Fatalf("no %q in:\n%s", text, out)
	}
	return p
}

func (p play) lacks(text string) {
	p.t.Helper()
	if out := p.short(p.out.String()); strings.Contains(out, text) {
		p.t.Fatalf("%q in:\n%s", text, out)
	}
}

// succeed makes the shard take over from another leader. That leader's clock was aheadMs fast, and the last record that
// it wrote was the given command.
func (p play) succeed(aheadMs uint64, command []byte) play {
	p.t.Helper()
	p.do("crash")
	entry := append(make([]byte, txn.HeaderBytes), command...)
	txn.PutHeader(entry, p.term, p.time().WallMs+aheadMs)
	p.apply(entry)
	return p.do("lead")
}

func TestActionsAreUndoneInReverse(t *testing.T) {
	t.Run("across one that was settled", func(t *testing.T) {
		p := newPlay(t, scenarioDefaults())
		p.do("submit t1 undoable=a undoable=b tombstone=c; answer t1 0 done; answer t1 1 done; rollback t1").shows("call undo t1/2")
		p.do("settle t1 1 rolled_back force").lacks("call undo")
		p.do("answer t1 2 ok").shows("call undo t1/0")
	})
	t.Run("across a prepared branch", func(t *testing.T) {
		p := newPlay(t, scenarioDefaults())
		p.do("submit t1 undoable=a b after=(0) tombstone=c after=(1); answer t1 0 done; answer t1 1 yes; rollback t1").shows("call undo t1/2").lacks("call undo t1/0")
		p.do("answer t1 2 ok").shows("call undo t1/0")
	})
	t.Run("a stuck action blocks only its explicit dependencies", func(t *testing.T) {
		p := newPlay(t, scenarioDefaults())
		p.do("submit t1 undoable=a undoable=b tombstone=c after=(1); answer t1 0 done; answer t1 1 done; rollback t1")
		p.do("answer t1 2 lost; after 59999").lacks("call undo t1/0")
		p.do("after 1").shows("is stuck").shows("call undo t1/0").lacks("call undo t1/1")
		p.do("after 61000; answer t1 2 ok").shows("call undo t1/1")
	})
}

// An action counts as stuck a minute after the abort even if its call has not returned, since a call may hang for ten
// minutes.
func TestActionsAreStuckAfterAMinute(t *testing.T) {
	const aborted = "submit t1 undoable=a undoable=b timeout=600000; answer t1 0 done; after 30000; rollback t1"
	newPlay(t, scenarioDefaults()).do(aborted + "; after 59999").lacks("is stuck")
	newPlay(t, scenarioDefaults()).do(aborted + "; after 60000").shows("is stuck").shows("call undo t1/0")

	// A yes vote is not a valid response to an action.
	newPlay(t, scenarioDefaults()).do(aborted + "; after 30000; answer t1 1 yes; after 30000").shows("is stuck")

	p := newPlay(t, scenarioDefaults()).do(aborted + "; after 59000; answer t1 1 done").shows("call undo t1/1")
	p.do("after 59000").lacks("is stuck") // the one-minute limit starts again for the undo
	p.do("answer t1 1 ok; after 59000").lacks("is stuck")
	p.do("settle t1 0 rolled_back force; after 60000").lacks("is stuck")
}

// An operator finds no payment and settles the branch, and then the call in flight makes the
// payment.
func TestLateResponseContradictsSettlement(t *testing.T) {
	const aborted = "submit t1 undoable=a; rollback t1; "
	for story, hazard := range map[string]bool{
		"settle t1 0 rolled_back force; answer t1 0 done":                             true,
		"settle t1 0 rolled_back force; resolve t1; answer t1 0 done":                 true,
		"settle t1 0 committed force; resolve t1; answer t1 0 refused definite":       true,
		"settle t1 0 committed force; resolve t1; answer t1 0 refused":                false,
		"settle t1 0 rolled_back force; resolve t1; answer t1 0 refused":              false,
		"settle t1 0 rolled_back force; resolve t1; answer t1 0 lost":                 false,
		"settle t1 0 committed force; resolve t1; answer t1 0 done":                   false,
		"answer t1 0 done; settle t1 0 rolled_back force; resolve t1; answer t1 0 ok": false,
	} {
		p := newPlay(t, scenarioDefaults()).do("%s", aborted+story)
		if got := p.sh.State().Get(testID(1)); got.Branches[0].Settled.Contradicted != hazard || got.NeedsOperator() != hazard {
			t.Errorf("%s:\n%s", story, p.sh)
		}
		p.do("crash snapshot; lead; crash")
	}

	p := newPlay(t, scenarioDefaults()).do("submit t1 undoable=a; rollback t1")
	p.step(&Settle{Token: 99, ID: testID(1), Reason: "not found", Force: true}) // the settlement is not applied yet
	if p.do("answer t1 0 done"); !p.sh.State().Get(testID(1)).Hazard() {
		t.Errorf("no hazard for a response after the settlement:\n%s", p.sh)
	}
}

// A database branch keeps the transaction open, but the ended action has already dropped its
// payload.
func TestEndedActionsAreNotRetried(t *testing.T) {
	const undoing = "submit t1 b tombstone=a after=(); rollback t1"
	for name, story := range map[string]func(play){
		"refused during undo backoff": func(p play) {
			p.do(undoing + "; answer t1 1 lost")
			p.sh.command(txn.AppendActed(p.sh.openEntry(), &txn.Acted{ID: testID(1), Branch: 1, Refused: true}))
			p.do("after 1")
		},
		"settled while its undo is in flight": func(p play) { p.do(undoing + "; settle t1 1 rolled_back force; answer t1 1 lost") },
	} {
		t.Run(name, func(t *testing.T) {
			p := newPlay(t, scenarioDefaults())
			story(p)
			p.do("after 61000").lacks("t1/1")
			p.lacks("is stuck")
		})
	}
}

func TestLocksAreHeldUntilAServicesLastActionEnds(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("submit t1 undoable=a undoable=a X a/k; answer t1 0 done; rollback t1")
	p.do("settle t1 1 rolled_back force").lacks("releases")
	p.do("settle t1 0 rolled_back force").shows("releases [a/k]")
}

func TestSettlingAnUndecidedCheckSuggestsCommit(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("open t1 check=a")
	if err := notSettled(reason.NotDecided, p.sh.State().Get(testID(1)), &Settle{}); !strings.Contains(err.Hint, "txn commit") {
		t.Errorf("the hint %q would lose a message", err.Hint)
	}
}

// Timeouts and delays are neither restarted by a failover nor shortened by an earlier fast
// clock.
func TestActionTimersSurviveFailover(t *testing.T) {
	const dayMs = 24 * 60 * 60 * 1000
	for _, aheadMs := range []uint64{0, 80_000} {
		for _, c := range []struct{ submit, due string }{{"undoable=a timeout", "ABORT t1"}, {"follows=a delay", "call do t1/0"}} {
			t.Run(fmt.Sprint(c.submit, aheadMs), func(t *testing.T) {
				p := newPlay(t, scenarioDefaults()).succeed(aheadMs, txn.AppendForget(nil, txn.Forget{}))
				p.do("submit t1 %s=%d; after %d; put-service z", c.submit, int64(30*dayMs), 20*dayMs).lacks(c.due)
				p.do("crash snapshot; lead; after %d", 10*dayMs-1).lacks(c.due)
				p.do("after 1").shows(c.due)
			})
		}
	}
}

// The response and the resulting ABORT may be in separate entries, and the second may be lost.
func TestRefusedActionStillAbortsAfterFailover(t *testing.T) {
	for _, begin := range []string{"submit t1 undoable=a", "open t1; enlist t1 1 undoable=a now"} {
		p := newPlay(t, scenarioDefaults()).do("%s", begin)
		p.succeed(0, txn.AppendActed(nil, &txn.Acted{ID: testID(1), Refused: true, Result: []byte("full")})).shows("ABORT t1").lacks("COMMIT")
	}
}

func TestActionsKeepResultsOverFailover(t *testing.T) {
	p := newPlay(t, scenarioDefaults())
	p.do("submit t1 undoable=a undoable=b; answer t1 0 done; crash; lead; answer t1 1 done").shows("COMMIT t1")
	for i, b := range p.sh.view(p.sh.State().Get(testID(1)), false).Branches {
		if got, want := fmt.Sprintf("%s", b.Results), fmt.Sprintf(`["act of %d"]`, i); got != want {
			t.Errorf("results %s, expected %s", got, want)
		}
	}
}

func TestActionsAreNeverOnePhase(t *testing.T) {
	p := newPlay(t, scenarioDefaults())
	p.do("submit t1 tombstone=a one-phase; rollback t1").shows("call undo t1/0")
	p.do("submit t2 follows=a one-phase").shows("call do t2/0")
}

func TestStartedSagaIsWoundedOnlyWhileWaitingForALock(t *testing.T) {
	t.Run("here", func(t *testing.T) {
		p := newPlay(t, scenarioDefaults())
		p.do("open t1; enlist t1 1 b X b/k; after 1; open t2; enlist t2 1 undoable=a now X a/k; answer t2 0 done")
		p.do("enlist t1 2 a X a/k").lacks("call undo")
		p.do("enlist t2 2 b X b/k").shows("call undo t2/0")
	})
	t.Run("at another shard", func(t *testing.T) {
		p := newPlay(t, twoShards()).do("open t1")
		p.askElsewhere(1, "a/k")
		p.succeed(0, txn.AppendLocked(nil, txn.Locked{ID: testID(1), Shard: 1, Request: 1, Token: 1}))
		p.do("enlist t1 2 undoable=a now; answer t1 0 done")
		woundRequest := &Message{Kind: MessageYieldRequest, From: 1, ID: testID(1), Request: 1, Service: "a", Key: "a/k", Mode: "X"}
		p.step(woundRequest)
		p.lacks("ABORT")
		p.askElsewhere(3, "a/l")
		p.step(woundRequest)
		p.shows("ABORT t1")
	})
	t.Run("here, for a lock at another shard", func(t *testing.T) {
		p := newPlay(t, twoShards())
		p.do("open t2; after 1; open t1; enlist t1 1 undoable=a now X a/k; answer t1 0 done; enlist t2 1 a X a/k").lacks("call undo")
		p.askElsewhere(2, "b/k").shows("call undo t1/0")
	})
}

func twoShards() Config {
	cfg := scenarioDefaults()
	cfg.Shards = 2
	return cfg
}

// askElsewhere makes t1 request a key at shard 1.
func (p play) askElsewhere(step uint32, key string) play {
	c := txn.Enlist{ID: testID(1), Step: step, Foreign: []txn.LockPart{{Shard: 1, Needs: lock.Normalize([]lock.Need{{Key: key, Mode: lock.X}})}}}
	p.token++
	p.step(&Enlist{Token: p.token, ID: c.ID, Step: step, Enlist: txn.AppendEnlist(nil, &c)})
	return p.do("commit")
}

// A transaction with a check can never add a prepared branch. So however long it stays open, it does not keep
// participants from deleting their records of old prepared branches.
func TestOpenCheckDoesNotHoldBackParticipantCleanup(t *testing.T) {
	p := newPlay(t, scenarioDefaults())
	p.do("open t1 check=a; rollback t9; after 90000000; after 90000000")
	for range 2 {
		st := p.sh.State()
		if prepared, acts := st.ForgottenBelowAt("b"), st.ForgottenActions("b"); !testID(9).Less(prepared) || acts != testID(1) {
			t.Fatalf("forgotten below %s, of actions below %s", prepared, acts)
		}
		p.do("crash snapshot")
	}
}

// A timeout names the service that was called and did not respond, not one that has yet to be
// called.
func TestTimeoutNamesUnresponsiveService(t *testing.T) {
	for _, c := range []struct{ story, want string }{
		{"submit t1 follows=m a undoable=b timeout=60000; answer t1 1 yes", "run; no answer from b"},
		{"submit t1 undoable=b a c timeout=60000; answer t1 2 yes", "run; no vote from a"},
		{"submit t1 undoable=b a timeout=1000", "TIMEOUT: no vote from a"},
		{"submit t1 undoable=a undoable=b timeout=1000; answer t1 0 done", "TIMEOUT: no answer from b"},
		{"open t1; enlist t1 1 undoable=a now; after 3600000", "TIMEOUT: no answer from a"},
	} {
		t.Run(c.story, func(t *testing.T) {
			newPlay(t, scenarioDefaults()).do("%s; after 6000", c.story).shows(c.want)
		})
	}
}
