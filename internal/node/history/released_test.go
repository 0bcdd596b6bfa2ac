package history

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// Commit d9ccf9b wrote the samples 1 to 130 of shard 0: a sealed segment with its index, and an open one.
func TestReleasedArchiveIsReadAndContinued(t *testing.T) {
	f := open(t, nil)
	f.restart(func() {
		testkit.NoError(t, os.RemoveAll(f.config.Data))
		testkit.NoError(t, os.CopyFS(f.config.Data, os.DirFS("testdata/d9ccf9b")))
	})
	f.lacks(130)
	f.add(0, 131, 210)
	f.lacks(210)
	ids, _ := f.searchAll(wire.SearchQuery{Labels: wire.Labels{"order": "42"}}, 10)
	if want := []string{sample(0, 42).ID.String()}; !slices.Equal(ids, want) {
		t.Errorf("search by label = %q, want %q", ids, want)
	}
	for _, n := range []uint64{42, 125, 205} { // in the released index, in a new one, and in the open segment
		ids, _ := f.searchAll(wire.SearchQuery{LabelValue: strconv.FormatUint(n, 10)}, 10)
		if want := []string{sample(0, n).ID.String()}; !slices.Equal(ids, want) {
			t.Errorf("search for the value %d = %q, want %q", n, ids, want)
		}
	}
}

// Commit 386d762 wrote the same samples with idempotency keys.
func TestReleasedArchiveKeepsItsKeys(t *testing.T) {
	f := open(t, nil)
	f.restart(func() {
		testkit.NoError(t, os.RemoveAll(f.config.Data))
		testkit.NoError(t, os.CopyFS(f.config.Data, os.DirFS("testdata/386d762")))
	})
	f.wantHolders("as released", 1, 130)
	f.wantAnyOwner("in a released index", orderKey(1), true)
	f.addKeyed(131, 210)
	f.wantHolders("after more records", 1, 210)
}

// Commit 8260a213 wrote the samples 1 to 3, with a digest and the time of their READY.
func TestReleasedArchiveKeepsDigestsAndReadyTimes(t *testing.T) {
	f := open(t, nil)
	f.restart(func() {
		testkit.NoError(t, os.RemoveAll(f.config.Data))
		testkit.NoError(t, os.CopyFS(f.config.Data, os.DirFS("testdata/8260a213")))
	})
	holder := f.findKey("shop", orderKey(2)).Holder
	if holder == nil || holder.Digest != [WorkBytes]byte{2} || !holder.Transaction.Ready.Equal(sample(0, 2).Transaction.Ended) {
		t.Errorf("holder = %+v, want sample 2 with its digest and the time of its READY", holder)
	}
}

// Commit 693effde wrote the samples 1 to 5, of which the last was refused with a code.
func TestReleasedArchiveKeepsRefusalCodes(t *testing.T) {
	f := open(t, nil)
	f.restart(func() {
		testkit.NoError(t, os.RemoveAll(f.config.Data))
		testkit.NoError(t, os.CopyFS(f.config.Data, os.DirFS("testdata/693effde")))
	})
	want := *sample(0, 5).Transaction.Abort
	want.Code = "sold_out"
	got, _, err := f.Get(t.Context(), 0, sample(0, 5).ID)
	testkit.NoError(t, err)
	if got == nil || *got.Transaction.Abort != want {
		t.Errorf("record = %+v, want the abort %+v", got, want)
	}
}

// Commit 57de110f wrote the samples 1 to 5, of which the last was refused with a code and a position.
func TestReleasedArchiveKeepsRefusalPositions(t *testing.T) {
	f := open(t, nil)
	f.restart(func() {
		testkit.NoError(t, os.RemoveAll(f.config.Data))
		testkit.NoError(t, os.CopyFS(f.config.Data, os.DirFS("testdata/57de110f")))
	})
	want := *sample(0, 5).Transaction.Abort
	want.Code, want.Position = "sold_out", 2
	got, _, err := f.Get(t.Context(), 0, sample(0, 5).ID)
	testkit.NoError(t, err)
	if got == nil || *got.Transaction.Abort != want {
		t.Errorf("record = %+v, want the abort %+v", got, want)
	}
}

// Commit 725f5807 wrote the samples 1 to 3 with idempotency keys. Each has its number as its result, except the last.
func TestReleasedArchiveKeepsResults(t *testing.T) {
	f := open(t, nil)
	f.restart(func() {
		testkit.NoError(t, os.RemoveAll(f.config.Data))
		testkit.NoError(t, os.CopyFS(f.config.Data, os.DirFS("testdata/725f5807")))
	})
	for n, want := range map[uint64]string{1: "[1] false", 2: "[2] false", 3: "[] true"} {
		r, _, err := f.Get(t.Context(), 0, sample(0, n).ID)
		if err != nil || r == nil {
			t.Fatalf("sample %d: got %v, %v", n, r, err)
		}
		if b := r.WithResults().Branches[0]; fmt.Sprintf("%s %t", b.Results, b.Omitted) != want {
			t.Errorf("sample %d has the results %s, omitted: %t; want %s", n, b.Results, b.Omitted, want)
		}
	}
}
