package history

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// With smallBacklog, the backlogs may take an eighth of the budget, which is the memory of backlogSamples.
const (
	backlogSamples = 100
	smallBudget    = 8 * backlogSamples * sampleBytes
)

func smallBacklog(c *Config) { c.Refills, c.MemoryBudgetBytes = false, smallBudget }

// backlogged returns how many records and keys the backlogs of all shards have in memory.
func (f *fixture) backlogged() (records, keys int) {
	f.change(func() {
		for _, b := range f.backlogs {
			records += len(b.records)
			for _, run := range b.keys {
				keys += len(run.entries)
			}
		}
	})
	return records, keys
}

func TestShardsShareTheLimitOfTheBacklogs(t *testing.T) {
	f := open(t, smallBacklog)
	end := f.failWrites()
	testkit.NoError(t, os.WriteFile(f.shardDir(1), nil, fileMode))
	f.addKeyed(1, 70)
	f.add(1, 1, 30)
	f.change(f.maintain) // a failed retry must not count the records again
	if records, _ := f.backlogged(); records != backlogSamples {
		t.Fatalf("%d records wait, want all %d that fit", records, backlogSamples)
	}
	f.add(1, 31, 40)
	if records, _ := f.backlogged(); records != 40 || f.Counts().Dropped != 70 {
		t.Errorf("%d records wait, and counts = %+v; want only the larger backlog, of 70, to be dropped", records, f.Counts())
	}
	testkit.NoError(t, os.Remove(f.shardDir(1)))
	end()
	f.wantKeys("after the failure", 1, 70)
	f.wantOpen("after the failure")
	if records := f.Status().Records; records != 40 {
		t.Errorf("%d records are stored, want the 40 of the smaller backlog", records)
	}
}

// A follower gets new keys for as long as its disk fails.
func TestKeysBeyondTheLimitMoveToTheSpareDirectory(t *testing.T) {
	f := open(t, smallBacklog)
	end := f.failWrites()
	const fit = backlogSamples * sampleBytes / len(keyEntry{})
	const last = uint64(2 * fit) // four in five samples hold a key
	f.addKeyed(1, last)
	f.change(f.maintain)
	if records, keys := f.backlogged(); records+keys != 0 {
		t.Errorf("%d records and %d keys are still in memory, where %d keys fit", records, keys, fit)
	}
	f.addKeyed(last+1, last+10)
	end()
	f.wantKeys("after the failure", 1, 100)
	f.wantKeys("after the failure", last-100, last+10)
	f.wantOpen("after the failure")
}

// After a start, the log fills each gap in the archive, so the records of a backlog need not be consecutive.
func TestScatteredKeysOutlastAWriteFailure(t *testing.T) {
	f := open(t, smallBacklog)
	end := f.failWrites()
	testkit.NoError(t, os.WriteFile(filepath.Join(f.config.Data, spareDirName), nil, fileMode))
	var runs []Range
	for i := range uint64(2 * maxKeyRuns) {
		runs = append(runs, Range{100*i + 1, 100*i + 30})
		f.addKeyed(runs[i].First, runs[i].Last)
	}
	f.change(f.maintain)
	end()
	for _, r := range runs {
		f.wantKeys("after the failure", r.First, r.Last)
	}
}

func TestSparedKeysAreStoredOnce(t *testing.T) {
	f := open(t, smallBacklog)
	f.failWrites()
	const step, steps = 60, 6 // every second step exceeds the limit
	for i := range uint64(steps) {
		f.addKeyed(i*step+1, (i+1)*step)
		testkit.NoError(t, f.Sync(t.Context()))
	}
	stored := 0
	for _, file := range f.views[0].Load().files {
		stored += int(file.Keys)
	}
	if want := steps * step * 4 / 5; stored != want {
		t.Errorf("the key files have %d keys, want %d", stored, want)
	}
	f.wantKeys("during the failure", 1, steps*step)
}

func TestQueueMayUseWhatTheShardsLeaveOfTheBudget(t *testing.T) {
	for name, c := range map[string]struct {
		queued      uint64 // samples, beside the one that is being written
		shardsBytes int64
		waits       bool
	}{
		"a burst has emptied the shards":   {700, 0, false},
		"the budget is just enough":        {199, smallBudget * 3 / 4, false},
		"the shards have filled up again":  {200, smallBudget * 3 / 4, true},
		"a short queue beside full shards": {backlogSamples - 1, 2 * smallBudget, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := open(t, smallBacklog)
			block := stalled{make(chan struct{}), make(chan struct{})}
			f.Add(0, 1, startMs, block)
			<-block.reached
			for n := uint64(1); n <= c.queued; n++ {
				f.Add(1, n, startMs+1000*n, source{sample(1, n)})
			}
			stopped := make(chan struct{})
			close(stopped)
			waits := func() bool {
				f.AwaitRoom(stopped, func() int64 { return c.shardsBytes })
				f.mu.Lock()
				defer f.mu.Unlock()
				return f.next.done != nil
			}
			if got := waits(); got != c.waits {
				t.Errorf("the replica waits: %t, want %t", got, c.waits)
			}
			close(block.release)
			testkit.NoError(t, f.Flush(t.Context()))
			if f.Status().Records != c.queued+1 || f.Counts().Dropped != 0 || f.queuedBytes != 0 {
				t.Errorf("counts = %+v, with %d bytes queued; want all records to be written", f.Counts(), f.queuedBytes)
			}
		})
	}
}
