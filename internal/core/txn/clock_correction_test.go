package txn

import (
	"bytes"
	"slices"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/txnid"
)

// beginAction begins a transaction with a single action.
func (c *clocked) beginAction(wallMs uint64, action *Action) txnid.ID {
	c.t.Helper()
	c.made++
	id := txnid.New(epochMs, [10]byte{9: byte(c.made)})
	branch := BeginBranch{Service: "a", Generation: 1, Ops: [][]byte{[]byte("{}")}, Action: action}
	c.apply(wallMs, AppendBegin(nil, &Begin{ID: id, TimeoutMs: 3 * hourMs, Branches: []BeginBranch{branch}}))
	return id
}

// A saga begins and a message commits. A minute later, a leader with a correct clock takes over.
func TestCorrectedClockAddsNoElapsedTime(t *testing.T) {
	const ahead, behind, takeover = epochMs + 8*hourMs, epochMs - 8*hourMs, epochMs + minuteMs
	for name, test := range map[string]struct {
		startMs uint64
		laterMs []uint64 // the timestamps of the first leader's later entries
		wantMs  uint64
	}{
		"always correct":       {epochMs, nil, minuteMs},
		"ahead for one entry":  {epochMs, []uint64{ahead, epochMs}, minuteMs},
		"behind for one entry": {epochMs, []uint64{behind, epochMs}, minuteMs},
		"1970 for one entry":   {epochMs, []uint64{1000, epochMs}, minuteMs},
		"first leader behind":  {behind, nil, minuteMs}, // wall time alone would count eight hours
		"first leader ahead":   {ahead, nil, 0},         // the minute is lost, so both are late
	} {
		t.Run(name, func(t *testing.T) {
			c := bootedShards(t, 2)[0]
			saga := c.beginAction(test.startMs, &Action{Name: "charge", Kind: Undoable})
			message := c.beginAction(test.startMs, &Action{Name: "mail", Kind: Retriable, DelayMs: 3 * hourMs})
			c.apply(test.startMs, AppendCommit(nil, Commit{ID: message, Enlisted: 1, Yes: []uint32{0}}))
			for _, ms := range test.laterMs {
				c.apply(ms)
			}
			c.lead(takeover)
			if got := c.s.RunningMs(c.s.Get(saga), takeover); got != test.wantMs {
				t.Errorf("elapsed timeout = %d ms, want %d", got, test.wantMs)
			}
			if got := c.s.CommittedMs(c.s.Get(message), takeover); got != test.wantMs {
				t.Errorf("elapsed delay = %d ms, want %d", got, test.wantMs)
			}
		})
	}
}

func TestCorrectedClockKeepsTheRestartedTimeoutOfARestoredSaga(t *testing.T) {
	const restoreMs = epochMs + 24*hourMs
	logs := bootedShards(t, 2)
	saga := logs[0].beginAction(epochMs, &Action{Name: "charge", Kind: Undoable})
	c := resharded(t, logs, 2, restoreMs)[0]
	c.apply(restoreMs + 8*hourMs)
	c.lead(restoreMs + minuteMs)
	if got := c.s.RunningMs(c.s.Get(saga), restoreMs+minuteMs); got == 0 || got > minuteMs {
		t.Errorf("a minute after the restore, %d ms of the timeout have elapsed", got)
	}
}

// afterFastClock returns two shards at epochMs. Shard 1 has forgotten a transaction while its clock was eight hours ahead.
func afterFastClock(t *testing.T) []*clocked {
	t.Helper()
	logs := bootedShards(t, 2)
	c := logs[1]
	c.end(epochMs+8*hourMs, epochMs+8*hourMs)
	c.apply(epochMs+8*hourMs+minuteMs, AppendForget(nil, Forget{Count: 1}))
	c.apply(epochMs)
	if c.s.IDTimeMs(epochMs) != c.s.LogMs() {
		t.Fatal("new ids do not come from log time")
	}
	return logs
}

func TestRestoreExpiresIDsFromLogTime(t *testing.T) {
	for _, shards := range []uint32{1, 2, 3} {
		for _, afterMs := range []uint64{0, hourMs, 7 * hourMs} {
			logs, restoreMs := afterFastClock(t), epochMs+afterMs
			restored := resharded(t, logs, shards, restoreMs)
			logs[1].apply(restoreMs) // the old cluster has run until the restore
			for i, c := range restored {
				want := logs[1].s.LogMs() + MaxIDAheadMs // the latest id that it has accepted
				if shards == 2 && i == 0 {
					want = restoreMs // this shard gets no ids of shard 1
				}
				if got := c.s.Watermark(); got != want {
					t.Errorf("shard %d of %d, after %d ms: watermark = %d, want %d", i, shards, afterMs, got, want)
				}
				if c.s.timestampExpired(c.s.IDTimeMs(restoreMs)) {
					t.Errorf("shard %d of %d, after %d ms: new ids are expired", i, shards, afterMs)
				}
			}
		}
	}
}

// In these backups log time is far ahead of wall time too, but no id came from a time after the restore.
func TestRestoreKeepsCorrectIDsValid(t *testing.T) {
	const restoreMs = epochMs + 2*hourMs
	for name, prepare := range map[string]func([]*clocked){
		"the clock was ahead for one entry": func(logs []*clocked) {
			logs[0].apply(epochMs + 8*hourMs)
			logs[0].apply(epochMs)
		},
		"the clock was behind": func(logs []*clocked) {
			logs[0].end(epochMs, epochMs)
			logs[0].apply(epochMs+minuteMs, AppendForget(nil, Forget{Count: 1}))
			logs[0].apply(epochMs - 8*hourMs)
		},
		"the clock was reset to 1970": func(logs []*clocked) {
			logs[0].end(epochMs, epochMs)
			logs[0].apply(epochMs+minuteMs, AppendForget(nil, Forget{Count: 1}))
			logs[0].apply(1000)
		},
		"an earlier restore was never started": func(logs []*clocked) {
			earlier := RestoreOptions{Cluster: [16]byte{7}, Incarnation: 2, ExpireMs: restoreMs - minuteMs}
			logs[0].s = restoredFrom(t, backedUp(t, logs), earlier)[0]
		},
	} {
		logs := bootedShards(t, 2)
		prepare(logs)
		s := restoredFrom(t, backedUp(t, logs), RestoreOptions{Cluster: [16]byte{7}, Incarnation: 3, ExpireMs: restoreMs})[0]
		if s.Watermark() != restoreMs {
			t.Errorf("%s: the watermark is %d ms after the restore", name, s.Watermark()-restoreMs)
		}
	}
}

func TestRestoresAfterAFastClockAgree(t *testing.T) {
	logs := afterFastClock(t)
	options := RestoreOptions{Cluster: [16]byte{7}, Incarnation: 2, ExpireMs: epochMs + hourMs, Shards: 3}
	fromSnapshots := restoredFrom(t, backedUp(t, logs), options)
	fromMemory := restoredFrom(t, []*State{logs[0].s, logs[1].s}, options)
	if !slices.EqualFunc(captureAll(fromSnapshots), captureAll(fromMemory), bytes.Equal) {
		t.Error("two restores of one state differ")
	}
	if trail := fromMemory[0].trail; trail[len(trail)-1].AtMs != options.ExpireMs {
		t.Errorf("the audit trail does not have the wall time of the restore: %+v", trail)
	}
}

func TestExpiredTimesCopiesTheWatermarkAndTheSpans(t *testing.T) {
	s := New(0, 1)
	s.watermark, s.expiredAbove = 100, []span{{200, 300}}
	copied := s.ExpiredTimes(nil)
	if s.ExpiredTimes(copied) != copied {
		t.Error("an unchanged state is copied again")
	}
	s.expiredAbove[0].to = 400
	for ms, want := range map[uint64]uint64{50: 51, 100: 1, 101: 0, 199: 0, 200: 101, 300: 1, 301: 0} {
		if got := copied.RemainingMs(ms); got != want {
			t.Errorf("RemainingMs(%d) = %d, want %d", ms, got, want)
		}
	}
	if s.ExpiredTimes(copied).RemainingMs(400) != 1 {
		t.Error("a longer span is not copied")
	}
}
