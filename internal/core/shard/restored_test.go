package shard

import (
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/assent-tx/assent/internal/core/txn"
)

// wantHazard checks that t1 is listed with its payloads, and is not reported as aborted until it is resolved.
func (p play) wantHazard() {
	p.t.Helper()
	got := p.do("after 100; crash snapshot; lead").txn(1)
	if got.Status != txn.Aborted || got.ReportedStatus() != txn.Aborting || p.sh.State().Hazards() != 1 || !got.Restored {
		p.t.Fatalf("want an ended hazard that is reported as aborting:\n%s", p.sh)
	}
	for i := range got.Branches {
		if got.Branches[i].Ops == nil {
			p.t.Errorf("branch %d has lost the payload that a repair needs", i)
		}
	}
	if status := p.do("resolve t1").txn(1).ReportedStatus(); status != txn.Aborted || p.sh.State().KeptPayloadBytes() != 0 {
		p.t.Errorf("after the resolution: status = %s with %d bytes of payloads, want aborted with none", status, p.sh.State().KeptPayloadBytes())
	}
}

func TestRestoredAbortReachesEveryBranch(t *testing.T) {
	for name, story := range map[string]string{
		"waiting for a lock": "submit t2 c X a/k timeout=600000; submit t1 a b X a/k",
		"preparing":          "submit t1 a b",
		"sealed":             "open t1; enlist t1 1 a b; seal t1",
	} {
		t.Run(name, func(t *testing.T) {
			p := newPlay(t, scenarioDefaults()).do("%s", story).restore(1000, false).do("lead")
			p.do("rollback t1").shows("call rollback t1/0").shows("call rollback t1/1")
			p.do("answer t1 0 ok; answer t1 1 ok").wantHazard()
		})
	}
}

func TestRestoredCommitIsNoHazard(t *testing.T) {
	for _, story := range []string{"submit t1 a b", "open t1; enlist t1 1 a b; seal t1"} {
		p := newPlay(t, scenarioDefaults()).do("%s", story).restore(1000, false)
		p.do("lead; answer t1 0 yes; answer t1 1 yes; answer t1 0 ok; answer t1 1 ok; after 100")
		if got := p.txn(1); got.Status != txn.Committed || got.Hazard() {
			t.Errorf("%s: want a plain commit:\n%s", story, p.sh)
		}
	}
}

func TestRestoredOnePhaseIsDecidedByItsParticipant(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("submit t2 b X a/k; submit t1 a X a/k one-phase").restore(1000, false)
	p.do("lead; rollback t2; answer t2 0 ok; after 100").shows("call prepare t1/0")
	p.do("answer t1 0 unreached; rollback t1").shows("call rollback t1/0")
	p.do("answer t1 0 committed; answer t1 0 yes").shows("COMMIT t1")
}

func TestRetriedCommitDoesNotCommitMissingSteps(t *testing.T) {
	for _, hold := range []bool{false, true} {
		p := newPlay(t, scenarioDefaults()).do("open t1; enlist t1 1 a").restore(1000, hold)
		if p.do("lead"); hold {
			p.lacks("ABORT")
			p.do("release")
		}
		p.shows("ABORT t1 RESTORED").shows("call rollback t1/0")
		p.do("seal t1").shows("t1 aborting").lacks("call prepare")
		p.do("answer t1 0 committed").wantHazard()
	}
}

func TestRestoredTransactionWithoutStepsIsAHazard(t *testing.T) {
	newPlay(t, scenarioDefaults()).do("open t1").restore(1000, false).do("lead; seal t1").wantHazard()
}

func TestOnlyItsCheckCommitsARestoredTransaction(t *testing.T) {
	start := func() play {
		p := newPlay(t, scenarioDefaults()).do("open t1 check=a; enlist t1 1 follows=m").restore(1000, false)
		p.do("lead; seal t1").shows("call do t1/0").lacks("COMMIT")
		return p
	}
	p := start().do("answer t1 0 done").shows("COMMIT t1").shows("t1 committed").shows("call do t1/1")
	if !p.txn(1).NeedsOperator() {
		t.Errorf("it may lack messages, so it must be listed:\n%s", p.sh)
	}
	start().do("answer t1 0 refused").shows("ABORT t1 CHECK_REFUSED").wantHazard()
}

// The cluster from before the restore may have aborted the transaction without calling a participant, and advised the
// client to retry. No participant would then refuse the restored transaction, so the work could be done twice.
func TestRestoredSubmissionThatWaitedForALockIsAHazard(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("submit t2 c X a/k; submit t1 a b X a/k").restore(1000, false)
	p.do("lead; rollback t2; answer t2 0 ok; after 100; answer t1 0 yes; answer t1 1 yes; answer t1 0 ok; answer t1 1 ok; after 100")
	if got := p.txn(1); got.Status != txn.Committed || !got.NeedsOperator() {
		t.Errorf("want a commit that is listed as a hazard:\n%s", p.sh)
	}
}

func TestResolvingDoesNotPretendToSendAbortedMessages(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("open t1; enlist t1 1 a follows=m").restore(1000, false)
	p.do("lead; answer t1 0 committed; after 100; resolve t1 run").shows("AFTER_COMMIT_UNDECIDED").lacks("RESOLVE t1")
	p.do("resolve t1 drop").shows("RESOLVE t1")
}

// A client repeats its request to commit. That SEAL is applied between the check's response and the record of the response.
func TestCheckIsNotCalledAgainAfterItsResponse(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("open t1 check=a; enlist t1 1 follows=m").restore(1000, false)
	p.do("lead; seal t1").shows("call do t1/0")
	p.out.Reset()
	p.run(t, &datadriven.TestData{Cmd: "seal", CmdArgs: []datadriven.CmdArg{{Key: "t1"}}})
	p.run(t, &datadriven.TestData{Cmd: "answer", CmdArgs: []datadriven.CmdArg{{Key: "t1"}, {Key: "0"}, {Key: "done"}}})
	p.shows("propose [SEAL t1]").shows("propose [ACTED t1")
	p.commit()
	if got := p.txn(1).Branches[0].Action.Progress; got != txn.Started {
		t.Fatalf("after the SEAL the check is %s, want it started, with its response still unrecorded", got)
	}
	p.lacks("call do t1/0")
	p.do("commit").shows("COMMIT t1")
}
