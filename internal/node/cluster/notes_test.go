package cluster

import (
	"testing"
	"time"
)

func TestNotesIgnoreFutureTimesAndNonMembers(t *testing.T) {
	var b noteStore
	now := time.Now()
	ahead := now.AddDate(1, 0, 0)
	if b.merge(notes{Backup: ahead, Diverged: []string{"stranger"}}, []string{"n1"}, now) {
		t.Errorf("invalid notes were merged: %+v", b.read())
	}
	b.merge(notes{Backup: ahead}, nil, ahead)
	b.merge(notes{Backup: now}, nil, now)
	if b.merge(notes{Backup: now.Add(-time.Second)}, nil, now) || !b.read().Backup.Equal(now) {
		t.Errorf("after the clock was corrected: %+v", b.read())
	}
}
