package history

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

//tiers:slowrace
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const startMs = 1_800_000_000_000

// sample returns a record of an archive with two shards, which archives one every second. Its id is a little older
// than that, or much older for every seventh, like a saga's.
func sample(shard uint32, number uint64) *Record {
	random := rand.New(rand.NewPCG(uint64(shard), number))
	var bits [10]byte
	for i := range bits {
		bits[i] = byte(random.Uint32())
	}
	archived := startMs + 1000*number
	began := archived - 1 - random.Uint64N(5000)
	if number%7 == 0 {
		began -= 500_000
	}
	r := &Record{Number: number, ArchivedMs: archived, ID: txnid.New(began, bits).WithHome(shard, 2), Work: [WorkBytes]byte{byte(number)}}
	service := "bank-" + strconv.Itoa(int(number%3))
	r.Transaction = wire.Transaction{
		ID: r.ID.String(), State: "committed", Began: unixMs(began), Ended: unixMs(began + 1), Timeout: time.Second, Archived: true,
		Labels:   wire.Labels{"order": strconv.Itoa(int(number)), "shop": strconv.Itoa(int(number % 2))},
		Keys:     []wire.ServiceLock{{Service: service, DeclaredLock: wire.DeclaredLock{Key: "accounts/" + strconv.Itoa(int(number%50))}}},
		Branches: []wire.Branch{{ID: "1", Service: service, State: "committed", Vote: "yes", Operations: 1}},
	}
	if number%5 == 0 {
		r.Transaction.State, r.Transaction.Abort = "aborted", &wire.Abort{Reason: []reason.Code{reason.VotedNo, reason.Deadlock}[number%2], Message: "no"}
	}
	r.flagResults() // like the records of earlier releases, a sample does not say whether it had results
	return r
}

type source struct{ r *Record }

func (s source) Record(r *Record) { *r = *s.r }

// sampleBytes is the memory that each sample claims to take.
const sampleBytes = 1 << 10

func (source) MemoryBytes() int64 { return sampleBytes }

// fixture is a Store with a clock and a disk that the test controls.
type fixture struct {
	*Store
	t        *testing.T
	config   Config
	passedMs atomic.Int64
	free     atomic.Uint64
}

// open returns an archive whose segments hold 100 samples, unless change sets other limits.
func open(t *testing.T, change func(*Config)) *fixture {
	t.Parallel()
	return openAnother(t, change)
}

func openAnother(t *testing.T, change func(*Config)) *fixture {
	f := &fixture{t: t}
	f.free.Store(1 << 40)
	f.config = Config{
		MaxAge: segmentsPerAge * 99 * time.Second, Data: t.TempDir(), Shards: 2, OpenFiles: 3, Refills: true, MaxWait: time.Hour,
		Now:       func() time.Time { return time.UnixMilli(startMs + f.passedMs.Load()) },
		FreeSpace: func() (uint64, error) { return f.free.Load(), nil },
	}
	if change != nil {
		change(&f.config)
	}
	f.start()
	t.Cleanup(func() { f.Close() })
	return f
}

func (f *fixture) start() {
	f.Store = New(f.config)
	f.Start("cluster", 1)
}

func (f *fixture) restart(meanwhile func()) {
	f.Close()
	meanwhile()
	f.start()
}

func (f *fixture) add(shard uint32, first, last uint64) {
	f.t.Helper()
	for n := first; n <= last; n++ {
		r := sample(shard, n)
		f.Add(shard, n, r.ArchivedMs, source{r})
	}
	testkit.NoError(f.t, f.Flush(f.t.Context()))
}

// missing returns the numbers up to last that Get does not find in shard 0. It checks that the others are
// unchanged, and that the coverage accounts for each missing one.
func (f *fixture) missing(last uint64) (ranges []Range) {
	f.t.Helper()
	for n := uint64(1); n <= last; n++ {
		want := sample(0, n)
		got, lacks, err := f.Get(f.t.Context(), 0, want.ID)
		testkit.NoError(f.t, err)
		if got != nil {
			if !reflect.DeepEqual(got, want) {
				f.t.Fatalf("got %+v, want %+v", got, want)
			}
			continue
		}
		began := want.Transaction.Began
		if !began.Before(lacks.CompleteSince) && !slices.ContainsFunc(lacks.Gaps, func(g wire.Gap) bool { return g.First <= n && n <= g.Last && !began.After(g.Until) }) {
			f.t.Fatalf("record %d of %v is missing, but not according to %+v", n, began, lacks)
		}
		if end := len(ranges) - 1; end >= 0 && ranges[end].Last == n-1 {
			ranges[end].Last = n
		} else {
			ranges = append(ranges, Range{n, n})
		}
	}
	return ranges
}

func (f *fixture) lacks(last uint64, want ...Range) {
	f.t.Helper()
	if got := f.missing(last); !slices.Equal(got, want) {
		f.t.Fatalf("missing records = %v, want %v", got, want)
	}
}

// files returns the files of shard 0 with a suffix, oldest first.
func (f *fixture) files(suffix string) []string {
	names, err := filepath.Glob(filepath.Join(f.shardDir(0), "*"+suffix))
	testkit.NoError(f.t, err)
	return names
}

func (f *fixture) bytesOnDisk() (total uint64) {
	testkit.NoError(f.t, filepath.WalkDir(f.config.Data, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name() == floorName {
			return err
		}
		info, err := e.Info()
		if err == nil {
			total += blocks(uint64(info.Size()))
		}
		return err
	}))
	return total
}

// fillFrom copies whatever another archive can supply for shard 0.
func (f *fixture) fillFrom(other *fixture) {
	f.t.Helper()
	for _, gap := range slices.Backward(f.Inventories()[0].Missing) {
		for wanted, ok := NewestOf(other.Inventories()[0].Stored, gap); ok && wanted.First <= wanted.Last; {
			records, err := other.Read(f.t.Context(), 0, wanted)
			testkit.NoError(f.t, errors.Join(err, f.Fill(0, wanted.First, records)))
			wanted.First += uint64(len(records))
		}
	}
}

func TestRecordsSurviveRestarts(t *testing.T) {
	f := open(t, nil)
	f.add(0, 1, 450)
	f.add(1, 1, 30)
	f.lacks(450)
	f.restart(func() {})
	f.add(0, 400, 520) // the log is replayed from its snapshot
	f.lacks(520)
	s := f.Status()
	if s.Records != 550 || !s.CompleteSince.IsZero() || s.Gaps != nil || s.Oldest.UnixMilli() != startMs+1000 || f.Counts().Written != 70 {
		t.Errorf("status = %+v, counts = %+v; want 550 records without gaps, 70 newly written", s, f.Counts())
	}
	if records, indexes := f.files(recordsSuffix), f.files(indexSuffix); len(records) != 6 || len(indexes) != 5 {
		t.Errorf("the files are %q and %q", records, indexes)
	}
}

// Every query returns, over its pages, exactly what a scan of all records would.
func TestSearchMatchesAScan(t *testing.T) {
	f := open(t, nil)
	const last = 1050
	f.add(0, 1, last)
	at := func(n int64) time.Time { return time.UnixMilli(startMs + 1000*n) }
	one := sample(0, 333).Transaction
	for name, c := range map[string]struct {
		q     wire.SearchQuery
		match func(n uint64, began time.Time) bool
	}{
		"all":          {wire.SearchQuery{}, func(uint64, time.Time) bool { return true }},
		"label":        {wire.SearchQuery{Labels: wire.Labels{"order": "333"}}, func(n uint64, _ time.Time) bool { return n == 333 }},
		"open segment": {wire.SearchQuery{Labels: wire.Labels{"order": "1049", "shop": "1"}}, func(n uint64, _ time.Time) bool { return n == 1049 }},
		"all labels":   {wire.SearchQuery{Labels: wire.Labels{"order": "333", "shop": "0"}}, func(uint64, time.Time) bool { return false }},
		"suffix":       {wire.SearchQuery{IDSuffix: one.ID[26:]}, func(n uint64, _ time.Time) bool { return n == 333 }},
		"key":          {wire.SearchQuery{Key: "accounts/7"}, func(n uint64, _ time.Time) bool { return n%50 == 7 }},
		"service's key": {
			wire.SearchQuery{Key: "accounts/7", ListQuery: wire.ListQuery{Service: "bank-1"}},
			func(n uint64, _ time.Time) bool { return n%50 == 7 && n%3 == 1 },
		},
		"service and state": {
			wire.SearchQuery{ListQuery: wire.ListQuery{Service: "bank-2", State: "committed"}},
			func(n uint64, _ time.Time) bool { return n%3 == 2 && n%5 != 0 },
		},
		"aborted": {wire.SearchQuery{ListQuery: wire.ListQuery{State: "aborted"}}, func(n uint64, _ time.Time) bool { return n%5 == 0 }},
		"reason":  {wire.SearchQuery{ListQuery: wire.ListQuery{Reason: string(reason.Deadlock)}}, func(n uint64, _ time.Time) bool { return n%10 == 5 }},
		"open":    {wire.SearchQuery{ListQuery: wire.ListQuery{State: "active"}}, func(uint64, time.Time) bool { return false }},
		"times": {
			wire.SearchQuery{Since: one.Began, Until: at(800), Labels: wire.Labels{"shop": "1"}},
			func(n uint64, began time.Time) bool {
				return n%2 == 1 && !began.Before(one.Began) && began.Before(at(800))
			},
		},
		"until excludes": {wire.SearchQuery{Since: one.Began, Until: one.Began}, func(uint64, time.Time) bool { return false }},
		"before 1970":    {wire.SearchQuery{Until: time.Unix(-5, 0)}, func(uint64, time.Time) bool { return false }},
	} {
		var want []string
		for n := uint64(1); n <= last; n++ {
			if r := sample(0, n); c.match(n, r.Transaction.Began) {
				want = append(want, r.Transaction.ID)
			}
		}
		slices.Sort(want)
		for _, c.q.Newest = range []bool{false, true} {
			if got, _ := f.searchAll(c.q, 37); !slices.Equal(got, want) {
				t.Errorf("%s, newest %v: %d ids, want %d", name, c.q.Newest, len(got), len(want))
			}
			slices.Reverse(want)
		}
	}
}

func (f *fixture) searchAll(q wire.SearchQuery, size int) (ids []string, pages int) {
	f.t.Helper()
	for q.PageSize = size; pages == 0 || q.PageToken != ""; pages++ {
		filter, err := NewFilter(q, time.Now())
		testkit.NoError(f.t, err)
		part, err := f.Search(f.t.Context(), 0, filter)
		testkit.NoError(f.t, err)
		if len(part.Transactions) > size || part.Through != "" && part.Through == q.PageToken {
			f.t.Fatalf("a page of %d from %q through %q", len(part.Transactions), q.PageToken, part.Through)
		}
		for i := range part.Transactions {
			ids = append(ids, part.Transactions[i].ID)
		}
		q.PageToken = part.Through
	}
	return ids, pages
}

func TestAPageExaminesABoundedNumberOfRecords(t *testing.T) {
	f := open(t, func(c *Config) { c.Shards = 500 }) // each gets a budget of 100
	f.add(0, 1, 2000)
	for _, newest := range []bool{false, true} {
		q := wire.SearchQuery{ListQuery: wire.ListQuery{State: "committed", Newest: newest}}
		if ids, pages := f.searchAll(q, 2000); len(ids) != 1600 || pages < 3 {
			t.Errorf("%d ids in %d pages", len(ids), pages)
		}
	}
}

func TestInvalidQueriesAreRejected(t *testing.T) {
	for _, q := range []wire.SearchQuery{
		{IDSuffix: "abc"},
		{IDSuffix: "0123456g"},
		{IDSuffix: "0123x4567"},
		{IDSuffix: "0123456789abc"},
		{ListQuery: wire.ListQuery{State: "done"}},
		{ListQuery: wire.ListQuery{PageToken: "next"}},
	} {
		var rejection *reason.Error
		if _, err := NewFilter(q, time.Now()); !errors.As(err, &rejection) {
			t.Errorf("NewFilter(%+v) = %v, want a rejection", q, err)
		}
	}
}

func TestRecordsOlderThanMaxAgeAreDeleted(t *testing.T) {
	f, full := open(t, nil), openAnother(t, nil)
	f.add(0, 1, 350)
	full.add(0, 1, 350)
	f.passedMs.Store(f.config.MaxAge.Milliseconds() + 250_000)
	f.change(f.maintain)
	f.lacks(350, Range{1, 200})
	f.restart(func() {})
	f.add(0, 1, 350)
	f.fillFrom(full)
	f.lacks(350, Range{1, 200}) // neither a replay nor a refill brings them back
	if s := f.Status(); s.Gaps != nil || !s.Trimmed.IsZero() || len(f.files(recordsSuffix)) != 2 {
		t.Errorf("status = %+v, want two segments without gaps or trimming", s)
	}
}

func TestArchiveIsTrimmedToMaxBytes(t *testing.T) {
	const limit = 256 << 10
	f := open(t, func(c *Config) { c.MaxBytes, c.MaxAge = limit, DefaultMaxAge })
	for n := uint64(1); n < 3000; n += 250 {
		f.add(0, n, n+249)
		f.add(1, n, n+249)
		if onDisk, reported := f.bytesOnDisk(), f.Status().Bytes; onDisk > reported || reported > limit {
			t.Fatalf("%d bytes are on disk and %d reported", onDisk, reported)
		}
	}
	missing := f.missing(3000)
	if s := f.Status(); len(missing) != 1 || missing[0].First != 1 || s.Trimmed.IsZero() || s.Gaps != nil || s.Bytes < limit*3/4 {
		t.Errorf("missing records = %v, status = %+v", missing, s)
	}
}

func TestGapsAreReportedAndRefilled(t *testing.T) {
	f, full := open(t, nil), openAnother(t, nil)
	full.add(0, 1, 700)
	f.add(0, 251, 300)
	f.add(0, 401, 420)
	f.AdvanceTo(0, 700, sample(0, 700).ArchivedMs)
	f.lacks(700, Range{1, 250}, Range{301, 400}, Range{421, 700})

	if part, err := f.Export(t.Context(), 0, 0, 1000, MaxPageBytes); err != nil || part.Next != 0 || len(part.Records) != 0 {
		t.Errorf("an export starts before the oldest record is known: %+v, %v", part, err)
	}
	if part, err := f.Export(t.Context(), 0, 291, 1000, MaxPageBytes); err != nil || part.Next != 301 || part.More || part.Skipped != nil {
		t.Errorf("an export passes records that may still arrive: %+v, %v", part, err)
	}
	f.SetLost(0, f.Inventories()[0].Missing)
	part, err := f.Export(t.Context(), 0, 0, 1000, MaxPageBytes)
	if err != nil || part.Next != 701 || len(part.Records) != 70 || len(part.Skipped) != 2 || part.Skipped[1].Records != 280 || len(part.History.Gaps) != 2 {
		t.Errorf("%d records, next %d, skipped %+v, %v", len(part.Records), part.Next, part.Skipped, err)
	}
	if part, err := f.Export(t.Context(), 0, 200, 1, MaxPageBytes); err != nil || len(part.Skipped) != 1 || !part.Skipped[0].Expired || part.Next != 252 || !part.More {
		t.Errorf("a cursor before the oldest record: %+v, %v", part, err)
	}

	f.fillFrom(full)
	f.restart(func() {})
	f.lacks(700)
	for next := uint64(1); next <= 700; {
		part, err := f.Export(t.Context(), 0, next, 1000, 3000)
		if err != nil || len(part.Records) == 0 || part.Bytes > 3300 || part.More != (part.Next <= 700) {
			t.Fatalf("from %d: %+v, %v", next, part, err)
		}
		for _, got := range part.Records {
			if next++; !reflect.DeepEqual(got, sample(0, next-1).Transaction) {
				t.Fatalf("record %d is %+v", next-1, got)
			}
		}
	}
}

func TestManyGapsAreMerged(t *testing.T) {
	f := open(t, nil)
	for n := uint64(1); n < 60; n += 2 {
		f.add(0, n, n)
	}
	gaps, missing := f.Status().Gaps, uint64(0)
	for _, g := range gaps {
		missing += g.Records
	}
	if len(gaps) != wire.MaxGaps || missing != 29 || len(f.missing(59)) != 29 {
		t.Errorf("gaps = %+v, want MaxGaps gaps that cover 29 records", gaps)
	}
}

func TestFillRejectsWrongRecords(t *testing.T) {
	f := open(t, nil)
	for _, encoded := range [][]byte{sample(1, 1).appendTo(nil), sample(0, 2).appendTo(nil), []byte("text")} {
		if err := f.Fill(0, 1, [][]byte{encoded}); err == nil || f.Status().Records != 0 {
			t.Errorf("%x was stored", encoded)
		}
	}
}

// stalled is a Source that blocks the writer, as a hung disk would.
type stalled struct{ reached, release chan struct{} }

func (s stalled) Record(r *Record) {
	close(s.reached)
	<-s.release
	*r = *sample(0, 1)
}

func (stalled) MemoryBytes() int64 { return sampleBytes }

func TestABurstIsQueuedButAStallDelaysTheShards(t *testing.T) {
	f := open(t, func(c *Config) { c.MaxAge = DefaultMaxAge })
	emptyShards := func() int64 { return 0 }
	block := stalled{make(chan struct{}), make(chan struct{})}
	f.Add(0, 1, startMs, block)
	<-block.reached
	const burst = maxQueued + 100
	for n := uint64(2); n <= burst+10; n++ {
		if n == burst+1 {
			f.AwaitRoom(nil, emptyShards) // returns at once
			f.passedMs.Store(time.Minute.Milliseconds())
		}
		f.Add(0, n, startMs+1000*n, source{sample(0, n)})
	}
	close(block.release)
	f.AwaitRoom(nil, emptyShards)
	f.mu.Lock()
	queued := f.next.count
	f.mu.Unlock()
	testkit.NoError(t, f.Flush(t.Context()))
	if s := f.Status(); queued != 0 || len(s.Gaps) != 0 || s.Records != burst+10 || f.Counts().Dropped != 0 {
		t.Errorf("%d queued after the wait, status = %+v, counts = %+v; want all records", queued, s, f.Counts())
	}
}

func TestPanicIsContained(t *testing.T) {
	f := open(t, nil)
	f.Add(0, 1, startMs+1000, source{nil})
	testkit.NoError(t, f.Flush(t.Context()))
	f.add(0, 2, 5)
	f.lacks(5, Range{1, 1})
}

func TestFullDiskEvictsHistoryAndRefillsLater(t *testing.T) {
	f, full := open(t, nil), openAnother(t, nil)
	full.add(0, 1, 400)
	f.add(0, 1, 350)
	f.change(func() { // the writer's own check must not see the disk in between
		f.free.Store(f.reserve() - 1)
		f.maintain()
		f.free.Store(f.reserve())
	})
	f.lacks(350, Range{1, 100})

	f.free.Store(0)
	f.change(f.maintain)
	f.add(0, 351, 400)
	f.change(f.maintain)
	f.lacks(400, Range{1, 400})
	if s := f.Status(); !strings.Contains(s.Failure, "full") || len(f.files(recordsSuffix)) != 0 || f.Inventories()[0].Missing != nil {
		t.Errorf("status = %+v, want a full disk and an empty archive", s)
	}

	f.free.Store(1 << 40)
	f.change(f.maintain)
	f.fillFrom(full)
	if f.lacks(400); f.Status().Failure != "" {
		t.Error(f.Status().Failure)
	}
}

// A node with a full disk has deleted records that other nodes still have, so an export must not move past them.
func TestExportWaitsWhileTheDiskIsFull(t *testing.T) {
	for _, inCluster := range []bool{true, false} {
		t.Run(fmt.Sprint("in a cluster: ", inCluster), func(t *testing.T) {
			f := open(t, func(c *Config) { c.Refills = inCluster })
			f.add(0, 1, 50)
			f.free.Store(0)
			f.change(f.maintain)
			for _, next := range []uint64{0, 20} {
				part, err := f.Export(t.Context(), 0, next, 1000, MaxPageBytes)
				testkit.NoError(t, err)
				waits := part.Next == next && part.Skipped == nil && len(part.History.Gaps) == 1 && part.History.Gaps[0].Refilling
				if waits != inCluster || !waits && part.Next != 51 {
					t.Errorf("from %d: %+v", next, part)
				}
			}
		})
	}
}

// failWrites puts a file in place of shard 0's directory. The returned function ends the failure.
func (f *fixture) failWrites() (end func()) {
	f.SetPromise(0, oneHour)
	testkit.NoError(f.t, errors.Join(os.MkdirAll(f.dir, dirMode), os.WriteFile(f.shardDir(0), nil, fileMode)))
	return func() {
		testkit.NoError(f.t, os.Remove(f.shardDir(0)))
		if f.change(f.maintain); f.Status().Failure != "" {
			f.t.Error(f.Status().Failure)
		}
		testkit.NoError(f.t, f.Sync(f.t.Context()))
	}
}

func TestRecordsWaitOutAWriteFailure(t *testing.T) {
	f := open(t, func(c *Config) { c.Refills = false })
	end := f.failWrites()
	f.addKeyed(1, 10)
	f.addKeyed(11, 20)
	f.change(f.maintain)
	if s, b := f.Status(), f.newKey(); s.Failure == "" || len(s.Gaps) != 1 || b.Why == "" || !b.LostUntil.IsZero() {
		t.Errorf("status = %+v, block = %+v; want a failure, a gap, and a block that passes", s, b)
	}
	testkit.NoError(t, os.WriteFile(filepath.Join(f.config.Data, spareDirName), nil, fileMode))
	if f.Sync(t.Context()) == nil {
		t.Error("a snapshot may replace the only durable copy of the records")
	}
	end()
	f.addKeyed(21, 30)
	f.wantHolders("after the failure", 1, 30)
}

func TestSnapshotsContinueAndLoseNoKeyDuringAWriteFailure(t *testing.T) {
	f := open(t, smallBacklog)
	f.addKeyed(1, 10) // written but not synced, so the power cut below loses them
	testkit.NoError(t, os.RemoveAll(f.shardDir(0)))
	f.failWrites()
	const last = backlogSamples + 30 // the backlog reduces some records to their keys
	for _, added := range []Range{{11, 20}, {21, 30}, {31, last - 10}, {last - 9, last}} {
		f.addKeyed(added.First, added.Last)
		testkit.NoError(t, f.Sync(t.Context()))
	}
	if f.Status().Failure == "" {
		t.Error("the failure is no longer reported")
	}
	f.restart(func() { testkit.NoError(t, os.Remove(f.shardDir(0))) })
	f.SetPromise(0, oneHour)
	f.AdvanceTo(0, last, sample(0, last).ArchivedMs)
	testkit.NoError(t, f.Flush(t.Context()))
	f.wantKeys("after a restart", 1, 100)
	f.wantKeys("after a restart", last-100, last)
	f.wantOpen("after a restart")
}

func TestKeysOutlastALongWriteFailure(t *testing.T) {
	f := open(t, smallBacklog)
	end := f.failWrites()
	f.addKeyed(1, 20)
	f.add(0, 21, backlogSamples+1)
	f.add(0, backlogSamples+2, backlogSamples+10)
	end()
	f.wantKeys("after the failure", 1, 20)
	f.wantOpen("after the failure")
	if records := f.Status().Records; records != 9 {
		t.Errorf("%d records are stored, want the 9 beyond the limit of the backlog", records)
	}
}

func edit(t *testing.T, name string, change func([]byte) []byte) {
	t.Helper()
	content, err := os.ReadFile(name)
	testkit.NoError(t, errors.Join(err, os.WriteFile(name, change(content), fileMode)))
}

func TestDamagedFilesAreDetectedAndRepaired(t *testing.T) {
	flip := func(b []byte) []byte { b[len(b)/2] ^= 1; return b }
	zero := func(b []byte) []byte { clear(b); return b }
	cut := func(b []byte) []byte { return b[:len(b)-3] }
	for name, c := range map[string]struct {
		suffix   string
		file     int                 // 3 is the open segment
		change   func([]byte) []byte // nil deletes the file
		lost     uint64
		setAside bool
	}{
		"a bit of a record":        {recordsSuffix, 1, flip, 1, true},
		"a bit of an open segment": {recordsSuffix, 3, flip, 1, true},
		"all records":              {recordsSuffix, 1, zero, 100, true},
		"truncated records":        {recordsSuffix, 1, cut, 1, true},
		"deleted records":          {recordsSuffix, 1, nil, 100, false},
		"a bit of an index":        {indexSuffix, 1, flip, 0, false},
		"a whole index":            {indexSuffix, 1, zero, 0, false},
		"deleted index":            {indexSuffix, 1, nil, 0, false},
	} {
		for _, running := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, running %v", name, running), func(t *testing.T) {
				f, full := open(t, nil), openAnother(t, nil)
				f.add(0, 1, 350)
				full.add(0, 1, 350)
				file := f.files(c.suffix)[c.file]
				damage := func() {
					if c.change == nil {
						testkit.NoError(t, os.Remove(file))
					} else {
						edit(t, file, c.change)
					}
				}
				if running {
					damage()
				} else {
					f.restart(damage)
				}
				lost := uint64(0)
				for _, r := range f.missing(350) {
					lost += r.Last - r.First + 1
				}
				if ids, _ := f.searchAll(wire.SearchQuery{Labels: wire.Labels{"shop": "0"}}, 1000); len(ids) < 175-int(c.lost) {
					t.Errorf("a search finds %d", len(ids))
				}
				if s := f.Status(); lost != c.lost || (s.Damaged != "") != c.setAside || s.Failure != "" {
					t.Errorf("%d records are lost: %+v", lost, s)
				}
				f.fillFrom(full)
				f.restart(func() { testkit.NoError(t, os.RemoveAll(filepath.Join(f.root(), damagedName))) })
				if f.lacks(350); f.Status().Damaged != "" {
					t.Error("the damage is still reported")
				}
			})
		}
	}
}

func TestExportDuringARepairSkipsNothing(t *testing.T) {
	var onRepair atomic.Pointer[func()]
	f := open(t, func(c *Config) {
		now := c.Now
		c.Refills, c.Now = false, func() time.Time {
			if do := onRepair.Swap(nil); do != nil {
				(*do)()
			}
			return now()
		}
	})
	f.add(0, 1, 250)
	edit(t, f.files(recordsSuffix)[1], func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
	damage := &damageError{f.views[0].Load().segments[1], errChecksum}
	done := make(chan struct{})
	onRepair.Store(new(func() { // salvage reads the clock while the segment is out of the view
		go func() {
			defer close(done)
			if part, err := f.Export(t.Context(), 0, 101, 10, MaxPageBytes); err != nil || part.Skipped != nil {
				t.Errorf("skipped %+v, %v", part.Skipped, err)
			}
		}()
		select {
		case <-done:
		case <-time.After(100 * time.Millisecond): // it is waiting, as it should
		}
	}))
	f.repair(0, damage)
	<-done
}

// The damaged file may be the only durable copy of its intact records, so it must stay until they are synced elsewhere.
func TestSalvageSyncsBeforeItMovesTheFile(t *testing.T) {
	var onClock atomic.Pointer[func()]
	f := open(t, func(c *Config) {
		now := c.Now
		c.Now = func() time.Time {
			if do := onClock.Load(); do != nil {
				(*do)()
			}
			return now()
		}
	})
	f.add(0, 1, 50)
	file := f.files(recordsSuffix)[0]
	edit(t, file, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
	var checked atomic.Bool
	onClock.Store(new(func() { // checkDamaged reads the clock just after the move
		if _, err := os.Stat(file); err == nil {
			return
		}
		synced := uint32(0)
		for _, g := range f.views[0].Load().segments {
			if g.synced {
				synced += g.Count
			}
		}
		if checked.Store(true); synced != 49 {
			t.Errorf("the file has been moved, but only %d of its 49 intact records are synced", synced)
		}
	}))
	f.repair(0, &damageError{f.views[0].Load().segments[0], errChecksum})
	if onClock.Store(nil); !checked.Load() {
		t.Fatal("the file was not moved")
	}

	// A crash before the move leaves both the damaged file and the salvaged records.
	lost := f.missing(50)
	aside := filepath.Join(f.root(), damagedName, "shard-0-"+filepath.Base(file))
	f.restart(func() { testkit.NoError(t, os.Rename(aside, file)) })
	f.lacks(50, lost...)
}

func TestTornWriteIsNotCorruption(t *testing.T) {
	f := open(t, nil)
	f.add(0, 1, 50)
	f.restart(func() { edit(t, f.files(recordsSuffix)[0], func(b []byte) []byte { return b[:len(b)-3] }) })
	f.add(0, 1, 150)
	f.restart(func() {})
	if f.lacks(150); f.Status().Damaged != "" {
		t.Errorf("status = %+v, want no damage", f.Status())
	}
}

func TestReadsWhileSegmentsExpire(t *testing.T) {
	f := open(t, func(c *Config) { c.MaxBytes = 128 << 10 })
	var writer sync.WaitGroup
	var done atomic.Bool
	writer.Go(func() {
		defer done.Store(true)
		for n := uint64(1); n < 2000; n += 20 {
			f.add(0, n, n+19)
		}
	})
	defer writer.Wait()
	for !done.Load() {
		f.searchAll(wire.SearchQuery{}, 100)
	}
	if c := f.Counts(); c.Damaged != 0 || c.Written != 2000 {
		t.Errorf("counts = %+v, want 2000 written and none damaged", c)
	}
}

func TestLabelValuesAreNormalized(t *testing.T) {
	f := open(t, nil)
	r := sample(0, 1)
	r.Transaction.Labels["city"] = " Malmo\u0308"
	f.Add(0, 1, r.ArchivedMs, source{r})
	f.add(0, 2, 250)
	f.restart(func() {})
	for _, value := range []string{"Malm\u00f6", " Malmo\u0308"} {
		for _, q := range []wire.SearchQuery{{Labels: wire.Labels{"city": value}}, {LabelValue: value}} {
			if ids, _ := f.searchAll(q, 10); !slices.Equal(ids, []string{r.ID.String()}) {
				t.Errorf("%+v finds %q, want %s", q, ids, r.ID)
			}
		}
	}
}
