package shard

import (
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/txnid"
)

const (
	secondMs = 1000
	hourMs   = 3600 * secondMs
)

// clocked is a shard with a manual wall clock and a log that commits immediately.
type clocked struct {
	t       *testing.T
	s       *Shard
	now     Time
	index   uint64
	term    uint64
	entries [][]byte
	replies map[Token]Reply
	made    uint32
	forgets int
}

func newClocked(t *testing.T, change func(*Config)) *clocked {
	t.Helper()
	cfg := DefaultConfig()
	cfg.HashCheckIntervalUs = 0
	change(&cfg)
	c := &clocked{t: t, s: New(cfg), now: Time{MonoUs: 1, WallMs: 1_750_000_000_000}, replies: map[Token]Reply{}}
	c.lead()
	return c
}

func (c *clocked) lead() {
	c.t.Helper()
	c.term++
	c.do(&Lead{Term: c.term})
}

func (c *clocked) passes(ms uint64) {
	c.now.WallMs += ms
	c.now.MonoUs += int64(ms) * 1000
}

func (c *clocked) do(ev Event) {
	c.t.Helper()
	c.s.Step(c.now, ev)
	for {
		rd := c.s.Ready()
		c.entries = append(c.entries, rd.Entries...)
		for _, r := range rd.Replies {
			c.replies[r.Token] = r
		}
		c.s.Advance()
		if len(c.entries) == 0 {
			return
		}
		entry := c.entries[0]
		c.entries = c.entries[1:]
		lines, err := txn.Describe(entry)
		if err != nil {
			c.t.Fatal(err)
		}
		if strings.Contains(strings.Join(lines, "\n"), "FORGET") {
			c.forgets++
		}
		c.index++
		if err := c.s.Apply(c.now, c.index, c.term, entry); err != nil {
			c.t.Fatal(err)
		}
	}
}

// end runs a transaction that ends immediately and whose id is dated idMs. It returns the id
// and any rejection.
func (c *clocked) end(idMs uint64) (txnid.ID, *reason.Error) {
	c.t.Helper()
	c.made++
	id := txnid.New(idMs, [10]byte{6: byte(c.made >> 24), 7: byte(c.made >> 16), 8: byte(c.made >> 8), 9: byte(c.made)})
	token := Token(c.made)
	c.do(&Rollback{Token: token, ID: id})
	r := c.replies[token]
	delete(c.replies, token)
	return id, r.Err
}

// The clock runs two hours fast for 15 minutes and is then corrected. No transaction is
// rejected, whether its id comes from the coordinator or from a correct clock.
func TestClockCorrectionRejectsNoTransaction(t *testing.T) {
	for _, who := range []string{"coordinator", "right clock"} {
		c := newClocked(t, func(cfg *Config) { cfg.RetainedTransactions, cfg.ForgetBatch = 200, 10 })
		for i := range 3 * 1800 {
			c.passes(secondMs)
			switch i {
			case 100:
				c.now.WallMs += 2 * hourMs
			case 1000:
				c.now.WallMs -= 2 * hourMs
			}
			at := c.s.IDTimeMs()
			if who == "right clock" {
				at = c.now.WallMs
			}
			if _, err := c.end(at); err != nil {
				t.Fatalf("%s, second %d: %v", who, i, err)
			}
			if kept := c.s.State().Done() + c.s.State().Deferred(); kept > 1000 {
				t.Fatalf("%s, second %d: %d outcomes are kept, the limit is 200", who, i, kept)
			}
		}
	}
}

// A leader whose clock is two minutes slow keeps accepting ids from correct clocks, even after
// a busy or an idle hour.
func TestLeaderWithSlowClockAcceptsIDs(t *testing.T) {
	c := newClocked(t, func(*Config) {})
	if _, err := c.end(c.now.WallMs); err != nil {
		t.Fatal(err)
	}
	const slow = 120 * secondMs
	c.now.WallMs -= slow
	c.lead()
	for _, passed := range []uint64{1, 10, 600, 600, 3600, 1, 3600} {
		c.passes(passed * secondMs)
		if _, err := c.end(c.now.WallMs + slow); err != nil {
			t.Fatal(err)
		}
	}
	_, err := c.end(c.now.WallMs + hourMs)
	if err == nil || err.Code != reason.IDFromFuture {
		t.Fatalf("an id that is an hour ahead: %v", err)
	}
	reported, _ := strconv.ParseUint(err.Details[TimeDetail], 10, 64)
	if _, err := c.end(reported); err != nil {
		t.Errorf("an id with the reported time: %v", err)
	}
}

// Retention follows the monotonic clock, so a jump in the leader's wall clock does not shorten
// it.
func TestRetentionIgnoresClockJump(t *testing.T) {
	c := newClocked(t, func(cfg *Config) { cfg.RetentionMs = 60 * secondMs })
	id, _ := c.end(c.now.WallMs)
	c.now.WallMs += 2 * hourMs
	for i := range 100 {
		c.passes(secondMs)
		c.do(&Tick{})
		if kept := c.s.State().Get(id) != nil; kept != (i < 59) && i != 59 && i != 60 {
			t.Fatalf("after %d s of 60, retained = %v", i+1, kept)
		}
	}
}

// Clients with fast clocks neither evict other clients' outcomes nor cause extra work.
func TestFutureIDsDoNotEvictOutcomes(t *testing.T) {
	c := newClocked(t, func(cfg *Config) { cfg.RetainedTransactions = 500 })
	for range 800 {
		_, _ = c.end(c.now.WallMs + 50*secondMs)
	}
	mine, _ := c.end(c.now.WallMs)
	c.passes(11 * secondMs)
	c.forgets = 0
	for range 300 {
		_, _ = c.end(c.now.WallMs + 50*secondMs)
	}
	if c.s.State().Get(mine) == nil {
		t.Error("future ids evicted one of the latest 500 outcomes")
	}
	if c.forgets > 4 {
		t.Errorf("%d FORGETs for 300 transactions", c.forgets)
	}
	if done := c.s.State().Done(); done > 500+c.s.cfg.ForgetBatch {
		t.Errorf("%d are kept, the limit is 500", done)
	}
	c.passes(70 * secondMs)
	if c.do(&Tick{}); c.s.State().Deferred() > 0 {
		t.Errorf("%d outcomes are still set aside after the clock reached their ids", c.s.State().Deferred())
	}
}

// A backlog of expired outcomes is forgotten without delay, in bounded batches.
func TestForgettingDrainsBacklogInBatches(t *testing.T) {
	const n = 3 * txn.ForgetStep
	c := newClocked(t, func(cfg *Config) { cfg.RetentionMs, cfg.RetainedTransactions = 20*secondMs, 2*n })
	for range n {
		_, _ = c.end(c.now.WallMs)
	}
	for range 22 {
		c.passes(secondMs)
		c.do(&Tick{})
	}
	if done := c.s.State().Done() + c.s.State().Deferred(); done > 0 || c.forgets != n/txn.ForgetStep {
		t.Errorf("%d of %d are left after %d FORGETs", done, n, c.forgets)
	}
}

// A process that restarts nightly still forgets outcomes older than a day. After each start it waits before it forgets
// any, because its clock may have changed.
func TestOutcomesExpireDespiteFrequentRestarts(t *testing.T) {
	day := func(cfg *Config) { cfg.RetentionMs = 24 * hourMs }
	c := newClocked(t, day)
	old, _ := c.end(c.now.WallMs)
	c.passes(20 * hourMs)
	late, _ := c.end(c.now.WallMs)
	var snapshot []byte
	_ = c.s.State().Capture().Write(func(b []byte) error {
		snapshot = append(snapshot, b...)
		return nil
	})
	c.passes(5 * hourMs)
	again := newClocked(t, day)
	again.now, again.index, again.term = Time{MonoUs: 1, WallMs: c.now.WallMs}, c.index, c.term
	again.s = New(again.s.cfg)
	if err := again.s.Restore(snapshot); err != nil {
		t.Fatal(err)
	}
	again.lead()
	for i := range 30 {
		again.passes(60 * secondMs)
		again.do(&Tick{})
		if kept := again.s.State().Get(old) != nil; kept != (i < 9) && i != 9 && i != 10 {
			t.Fatalf("%d minutes after the restart, expired outcome retained = %v", i+1, kept)
		}
	}
	if again.s.State().Get(late) == nil {
		t.Error("a five-hour-old outcome was forgotten despite a retention of one day")
	}
}
