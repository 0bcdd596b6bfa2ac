package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
)

// restore takes a backup, and restores it after some time. The new shard does not lead yet.
func (p play) restore(afterMs int64, paused bool) play {
	p.t.Helper()
	var backup []byte
	_ = p.sh.State().Capture().Write(func(b []byte) error { backup = append(backup, b...); return nil })
	p.nowUs += afterMs * 1000
	_, incarnation := p.sh.State().Cluster()
	restored, err := txn.RestoreSnapshots(txn.RestoreOptions{Incarnation: incarnation + 1, ExpireMs: p.time().WallMs, Pause: paused}, backup)
	if err != nil {
		p.t.Fatal(err)
	}
	p.sh = New(p.cfg)
	if err := p.sh.Restore(restored[0]); err != nil {
		p.t.Fatal(err)
	}
	return p
}

func TestRestoredSagaIsAHazard(t *testing.T) {
	const saga = "submit t1 undoable=a undoable=b follows=m timeout=5000; answer t1 0 done; submit t2 a; submit t3 undoable=c; rollback t3"
	for _, level := range []int{txn.LevelActions, txn.LevelDoubt} {
		start := func() play {
			p := play{newScenario(scenarioDefaults()), t}.do("lead level=%d; "+saga, level).restore(3_600_000, false)
			if !p.txn(1).Restored || p.txn(2).Restored || p.txn(3).Restored {
				t.Fatalf("only the undecided saga may have ended otherwise:\n%s", p.sh)
			}
			p.do("after 3600000; lead; after 4999").shows("call do t1/1").lacks("ABORT t1")
			return p
		}
		p := start().do("answer t1 1 done").shows("COMMIT t1")
		p.lacks("call do t1/2")
		if got := p.txn(1); p.sh.State().Hazards() != 1 || !got.Restored || got.Branches[0].Ops == nil || got.Branches[0].Action.Result == nil {
			t.Errorf("it must be listed with its payloads and results:\n%s", p.sh)
		}
		p.do("crash snapshot; lead; resolve t1 run").shows("call do t1/2")

		p = start().do("crash snapshot; lead; after 1").shows("ABORT t1 TIMEOUT") // a failover does not restart the timeout again
		if p.do("answer t1 1 done; answer t1 1 ok; answer t1 0 ok; after 100"); !p.txn(1).NeedsOperator() || p.sh.State().Hazards() != 1 {
			t.Errorf("%s", p.sh)
		}
	}
}

func TestRestoreKeepsDelays(t *testing.T) {
	p := newPlay(t, scenarioDefaults()).do("submit t1 follows=m delay=20000").restore(1000, false)
	p.do("lead; after 3000; crash snapshot; after 3000; lead; after 12999").lacks("call do")
	p.do("after 1").shows("call do t1/0")
}

func TestPausedShardDoesNothing(t *testing.T) {
	p := newPlay(t, scenarioDefaults())
	p.do("submit t1 undoable=a; submit t2 a X a/k; answer t2 0 yes; submit t3 a X a/k; submit t4 follows=m follows=m; open t5 check=a; rollback t6")
	p = p.restore(1000, true)
	quiet := func(story string) play {
		t.Helper()
		p.do("%s", story)
		for _, sign := range []string{"call ", "ABORT", "COMMIT t", "FORGET", "START", "BEGIN"} {
			p.lacks(sign)
		}
		return p
	}
	quiet("lead; after 86400000; crash snapshot; lead; after 86400000; put-service a")
	for _, request := range []string{"submit t9 a", "open t9", "rollback t9", "rollback t1", "seal t5", "enlist t5 1 follows=m", "ask a", "retry t4 0", "delete-service a"} {
		quiet(request).shows("CLUSTER_HELD")
	}
	quiet("get t1").shows("t1 preparing")
	quiet("submit t4 follows=m follows=m").shows("t4 committed")
	quiet("settle t4 0 committed").shows("t4 settled")
	quiet("settle t2 0 committed; resolve t2; after 5000").shows("t2 settled") // settling t2 grants t3 its lock

	p.do("release").shows("RELEASE_HOLD").shows("call do t1/0").shows("call prepare t3/0").shows("call do t4/1").lacks("call do t4/0")
	p.do("after 999").lacks("ABORT")
	p.do("after 1").shows("ABORT t1 TIMEOUT")
	p.do("release").shows("reply").lacks("RELEASE_HOLD")
	if trail := p.sh.State().AuditTrail(); trail[len(trail)-1].Action != txn.AuditRelease {
		t.Errorf("the release is not audited:\n%s", p.sh)
	}
}
