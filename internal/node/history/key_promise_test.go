package history

import (
	"slices"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

const hourMs = 3600 * 1000

var oneHour = txn.KeyPromise{PeriodMs: hourMs}

// tiny makes an archive keep only about a hundred records.
func tiny(c *Config) { c.KeyPeriod, c.MaxBytes = time.Hour, 64<<10 }

func tinyAndAlone(c *Config) { tiny(c); c.Refills = false }

// wantKeys is like wantHolders, but also accepts thin records.
func (f *fixture) wantKeys(when string, first, last uint64) {
	f.t.Helper()
	for n := first; n <= last; n++ {
		found, want := f.findKey("shop", orderKey(n)), n%5 != 0
		if (found.Holder != nil) != want || want && found.Holder.ID != sample(0, n).ID {
			f.t.Fatalf("%s: key %d: got %+v, want a holder: %t", when, n, found, want)
		}
		if f.findKey("mall", orderKey(n)).Holder != nil {
			f.t.Fatalf("%s: key %d is also held for another identity", when, n)
		}
	}
}

func (f *fixture) newKey() Block { return f.findKey("shop", "new").Blocked }

func (f *fixture) wantOpen(when string) {
	f.t.Helper()
	if b := f.newKey(); b.Why != "" {
		f.t.Fatalf("%s: new keys are blocked: %+v", when, b)
	}
}

func (f *fixture) maintainAt(passedMs int64) {
	f.passedMs.Store(passedMs)
	f.change(f.maintain)
}

func (f *fixture) fillKeysFrom(other *fixture) {
	f.t.Helper()
	for gaps := f.MissingKeys(0); len(gaps) > 0; gaps = f.MissingKeys(0) {
		file, err := other.ReadKeys(0, gaps[0].Last)
		testkit.NoError(f.t, err)
		testkit.NoError(f.t, f.FillKeys(0, file))
	}
}

func TestKeysOutliveTheirRecordsAndExpireOnlyByTime(t *testing.T) {
	f := open(t, tinyAndAlone)
	f.addKeyed(1, 2000)
	f.restart(func() {})
	f.SetPromise(0, oneHour)
	if records := f.Status().Records; records > 500 {
		t.Fatalf("%d records are left, so the test shows nothing", records)
	}
	f.wantKeys("after trimming", 1, 2000)
	f.maintainAt(hourMs + 1000*1000) // sample 1000 is now an hour old
	f.wantKeys("within the period", 1000, 2000)
	f.wantOpen("after an expiry")
	if f.findKey("shop", orderKey(1)).Holder != nil {
		t.Error("a key has outlived its period by far")
	}
	if since := f.Status().KeysKnownSince; since.IsZero() || since.After(unixMs(startMs+1000*1000)) {
		t.Errorf("keys are known since %v, want a time before sample 1000", since)
	}
	f.SetPromise(0, txn.KeyPromise{PeriodMs: 2 * hourMs, ExpiredMs: startMs + 1000*1000})
	f.wantOpen("with a longer period")
}

func TestStatusSaysWhenKeysBeginToExpireAfterAStart(t *testing.T) {
	f := open(t, tinyAndAlone)
	f.addKeyed(1, 2000)
	f.restart(func() { f.passedMs.Store(2 * hourMs) })
	f.SetPromise(0, oneHour)
	const resumesMs = 2*hourMs + hourMs/segmentsPerAge
	f.maintainAt(resumesMs - 1)
	f.wantKeys("before the time", 1, 10)
	if got := f.Status().Keys.ExpiryResumes; !got.Equal(unixMs(startMs + resumesMs)) {
		t.Errorf("expiry resumes at %v", got)
	}
	f.maintainAt(resumesMs)
	if got := f.Status().Keys.ExpiryResumes; !got.IsZero() || f.findKey("shop", orderKey(1)).Holder != nil {
		t.Errorf("at that time, a key is left, or the status still names %v", got)
	}
}

func TestLowDiskKeepsKeysAndRejectsNewOnes(t *testing.T) {
	f := open(t, tinyAndAlone)
	f.SetPromise(0, oneHour)
	f.addKeyed(1, 50)
	f.free.Store(0)
	f.change(f.maintain)
	f.addKeyed(51, 60) // transactions that were open
	f.change(f.maintain)
	f.wantKeys("on a full disk", 1, 60)
	if s, b := f.Status(), f.newKey(); s.Records != 0 || b.Why == "" || !b.LostUntil.IsZero() || f.StopsKeys() != "disk space" {
		t.Errorf("on a full disk: %d records, block %+v, stops keys for %q", s.Records, b, f.StopsKeys())
	}
	f.free.Store(1 << 40)
	f.change(f.maintain)
	f.wantKeys("with space", 1, 60)
	f.wantOpen("with space")
}

func TestMissingKeysBlockUntilFetchedAcceptedOrExpired(t *testing.T) {
	other := open(t, tiny)
	other.addKeyed(1, 1000)
	for name, end := range map[string]func(*fixture){
		"fetched":  func(f *fixture) { f.fillKeysFrom(other); f.wantKeys("fetched", 1, 1000) },
		"accepted": func(f *fixture) { f.SetPromise(0, txn.KeyPromise{PeriodMs: hourMs, Excused: f.Loss(0).Missing}) },
		"expired":  func(f *fixture) { f.passedMs.Store(hourMs + 991*1000) },
	} {
		f := openAnother(t, tiny)
		f.SetPromise(0, oneHour)
		f.addKeyed(991, 1000)
		if b := f.newKey(); b.Why == "" || !b.LostUntil.IsZero() {
			t.Errorf("while the keys may arrive: got %+v", b)
		}
		f.SetLostKeys(0, f.MissingKeys(0))
		if b, want := f.newKey(), unixMs(startMs+991*1000+hourMs); !b.LostUntil.Equal(want) || !f.Status().Keys.RejectedUntil.Equal(want) {
			t.Errorf("once the keys are lost: got %+v, want a block until %v", b, want)
		}
		end(f)
		f.wantOpen(name)
	}
}

func TestAcceptedLossExcusesNoOtherLoss(t *testing.T) {
	f := open(t, func(c *Config) { c.Refills = false })
	f.addKeyed(1, 100)
	f.addKeyed(201, 300)
	f.SetPromise(0, txn.KeyPromise{PeriodMs: hourMs, Excused: f.Loss(0).Missing})
	f.wantOpen("after the acceptance")
	f.change(func() { f.drop(0, f.views[0].Load().segments[0]) })
	if b := f.newKey(); b.LostUntil.IsZero() {
		t.Errorf("after the loss of older keys: got %+v, want a block", b)
	}
}

func TestInitialLossWaitsForWhatMayArrive(t *testing.T) {
	f := open(t, nil)
	f.SetPromise(0, txn.KeyPromise{PeriodMs: hourMs, Excused: []txn.Numbers{{First: 1, Last: 50}}, Provisional: true})
	wantDue := func(when string, want bool) txn.Loss {
		loss, due := f.InitialLoss(0)
		if due != want {
			t.Fatalf("%s: %+v is due: %t", when, loss, due)
		}
		return loss
	}
	wantDue("before the log is replayed", false)
	f.addKeyed(21, 50)
	wantDue("while other nodes may have the keys", false)
	f.SetLostKeys(0, f.MissingKeys(0))
	if loss := wantDue("once none has them", true); !loss.Initial || !slices.Equal(loss.Missing, []txn.Numbers{{First: 1, Last: 20}}) {
		t.Errorf("got %+v, want the records 1 to 20", loss)
	}
}

func TestExpiredGapStaysExpiredWhenRecordsFollow(t *testing.T) {
	f := open(t, tinyAndAlone)
	f.SetPromise(0, oneHour)
	f.AdvanceTo(0, 7999, startMs)
	testkit.NoError(t, f.Flush(t.Context()))
	f.maintainAt(2 * hourMs)
	f.addKeyed(8000, 8000)
	f.wantOpen("after the next record")
}

func TestDamagedKeyFileBlocksNewKeys(t *testing.T) {
	f := open(t, tinyAndAlone)
	f.SetPromise(0, oneHour)
	f.addKeyed(1, 1000)
	edit(t, f.files(keysSuffix)[0], func(b []byte) []byte { return b[:keyPageSize] })
	if found := f.findKey("shop", orderKey(1)); found.Holder != nil || found.Blocked.LostUntil.IsZero() {
		t.Errorf("got %+v, want no holder, and the key to be blocked", found)
	}
}

func TestRestoreBlocksUnknownKeysForOnePeriod(t *testing.T) {
	f := open(t, tiny)
	f.SetPromise(0, txn.KeyPromise{PeriodMs: hourMs, RestoredMs: startMs})
	if b := f.newKey(); !b.LostUntil.Equal(unixMs(startMs+hourMs)) || f.BlocksKeys(0) {
		t.Errorf("got %+v, want a block of one period that does not make the node unfit to lead", b)
	}
	f.passedMs.Store(hourMs)
	f.wantOpen("after the period")
}

func TestOnlyAFreshlyUpgradedNodeDropsKeys(t *testing.T) {
	t.Parallel()
	for _, lacks := range []string{"disk space", "memory"} {
		for _, grace := range []bool{true, false} {
			f := openAnother(t, func(c *Config) {
				tinyAndAlone(c)
				if lacks == "memory" {
					c.MaxFilterBytes = 20 * blockBytes // enough for two small key files
				}
			})
			promise := oneHour
			if grace {
				promise.GraceEndsMs = startMs + 1
			}
			f.SetPromise(0, promise)
			f.addKeyed(1, 1000)
			f.change(func() {
				for len(f.views[0].Load().segments) > 0 {
					f.expireFirst(0)
				}
				if lacks == "disk space" {
					f.free.Store(f.reserve() - 1)
				}
				f.maintain()
				k := f.Status().Keys
				if k.Dropped != grace || f.HasDroppedKeys(0) != grace ||
					(k.Full == lacks) == grace || (f.blocked(0, f.views[0].Load()).Why == "") != grace {
					t.Errorf("without %s, in the first days: %t: got %+v", lacks, grace, k)
				}
				f.free.Store(1 << 40)
			})
			if known := f.findKey("shop", orderKey(1)).Holder != nil; known == grace {
				t.Errorf("without %s, in the first days: %t: the oldest key is known: %t", lacks, grace, known)
			}
			f.wantKeys("the newest keys", 990, 1000)
		}
	}
}

func TestForecastOfKeys(t *testing.T) {
	f := open(t, func(c *Config) { tinyAndAlone(c); c.MaxFilterBytes = 1 << 20 })
	f.SetPromise(0, txn.KeyPromise{PeriodMs: 24 * hourMs})
	f.addKeyed(1, 4000)
	f.passedMs.Store(4001 * 1000)
	const want = 24 * 3600 * 4 / 5 // one sample a second, of which four in five hold a key
	if k := f.Status().Keys; k.Expected < want-1 || k.Expected > want || k.Capacity != 1<<20 || k.Limit != "memory" {
		t.Errorf("got %+v, want %d expected keys, and memory for %d", k, want, 1<<20)
	}
}

func TestOtherShardsInheritKeyFiles(t *testing.T) {
	f := open(t, tinyAndAlone)
	f.SetPromise(0, oneHour)
	f.SetPromise(1, oneHour)
	f.addInherited(1, 500)
	f.SetInherited(500)
	f.add(0, 501, 2000)
	for key, held := range map[string]bool{orderKey(1): true, orderKey(500): true, "new": false} {
		found, err := f.FindKey(t.Context(), 1, "shop", key)
		if err != nil || (found.Holder != nil) != held || held && !(found.Holder.Thin && found.Holder.Transaction.ResultsOmitted) || found.Blocked.Why != "" {
			t.Errorf("%s: got %+v, %v; want a thin holder: %t", key, found, err, held)
		}
	}
}

func TestStoredKeyFileOpens(t *testing.T) {
	const path = "testdata/format-1" + keysSuffix
	h, entries, err := readKeyFile(nil, path)
	testkit.NoError(t, err)
	file, wanted := indexKeys(path, h, entries), keyHash("shop", orderKey(3))
	e, err := file.find(&wanted, &keyQuery{})
	if err != nil || e == nil || e.record("shop", orderKey(3)).ID != sample(0, 3).ID || h.Last != 10 || h.Keys != 8 {
		t.Errorf("got %+v, entry %x, %v", h, e, err)
	}
}

func BenchmarkNewKeyAmongTenMillion(b *testing.B) {
	const keys, perSegment = 10_000_000, 50_000
	s := New(Config{MaxAge: DefaultMaxAge, Data: b.TempDir(), Shards: 1})
	s.Start("cluster", 1)
	defer s.Close()
	for first := uint64(1); first <= keys; first += perSegment {
		entries := make([]keyEntry, perSegment)
		for i := range entries {
			entries[i] = keyHash("shop", orderKey(first+uint64(i)))
		}
		h := keyRange{First: first, Last: first + perSegment - 1, FirstMs: s.nowMs(), LastMs: s.nowMs()}
		s.change(func() { testkit.NoError(b, s.addKeys(0, h, entries)) })
	}
	s.AdvanceTo(0, keys, s.nowMs())
	testkit.NoError(b, s.Flush(b.Context()))
	for n := uint64(keys + 1); b.Loop(); n++ {
		if found, err := s.FindKey(b.Context(), 0, "shop", orderKey(n)); err != nil || found.Holder != nil || found.Blocked.Why != "" {
			b.Fatal(found, err)
		}
	}
}

func TestStatusReportsALossOnlyForShardsThatTheNodeLeads(t *testing.T) {
	f := open(t, tiny)
	f.SetPromise(0, oneHour)
	f.SetPromise(1, txn.KeyPromise{PeriodMs: hourMs, RestoredMs: startMs})
	for _, leads := range []bool{true, false} {
		if k := f.StatusOf(func(shard uint32) bool { return shard == 0 || leads }).Keys; k.RejectedUntil.IsZero() == leads {
			t.Errorf("leading shard 1: %t: got %+v", leads, k)
		}
	}
}
