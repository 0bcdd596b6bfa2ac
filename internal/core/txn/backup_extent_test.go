package txn

import "testing"

func TestRestoreKeepsWhereTheBackupEnded(t *testing.T) {
	s := level12State(t) // transactions 1 to 3 of this state are decided by local commits
	s.booted = true
	s.watermark = testID(0).UnixMs()
	change := RestoreOptions{Cluster: s.cluster, Incarnation: 9, ExpireMs: testID(99).UnixMs()}
	restored := restoredFrom(t, []*State{s}, change)[0]
	for n, want := range []bool{false, false, false, false, true} {
		if got := restored.BackupExtents().Lack(testID(n)); got != want {
			t.Errorf("the backup lacks transaction %d: %t, want %t", n, got, want)
		}
	}
}

func TestExtentIsLimitedToTheNewestIDs(t *testing.T) {
	const count, missing = maxExtentIDs + 10, maxExtentIDs
	s := New(0, 1)
	for n := range count {
		s.txns[testID(n)] = &Txn{Local: &LocalCommit{}}
	}
	delete(s.txns, testID(missing))
	e := Extents{s.extent()}
	if len(e[0].Known) != maxExtentIDs {
		t.Errorf("%d ids are kept, want %d", len(e[0].Known), maxExtentIDs)
	}
	for n := range count {
		if got := e.Lack(testID(n)); got != (n == missing) {
			t.Errorf("the backup lacks transaction %d: %t", n, got)
		}
	}
}
