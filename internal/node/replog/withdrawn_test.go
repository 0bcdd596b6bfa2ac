package replog

import (
	"errors"
	"fmt"
	"testing"
)

// The Raft library queues some transfers even after it has stopped, and never responds to them.
func TestTransferReturnsAfterTheDirectoryIsGone(t *testing.T) {
	dir := t.TempDir()
	l := open(t, config(dir, newRecorder()))
	lead(t, l.Group(0))
	if err := deleteInUse(dir); err != nil {
		t.Fatal(err)
	}
	<-l.failed
	l.stopGroups()
	for i := range 20 {
		if err := l.Group(0).Transfer(fmt.Sprint("member", i)); !errors.Is(err, ErrDirectoryGone) {
			t.Errorf("a transfer: %v", err)
		}
	}
	if err := l.Close(); !errors.Is(err, ErrDirectoryGone) {
		t.Errorf("close: %v", err)
	}
}
