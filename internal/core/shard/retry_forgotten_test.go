package shard

import (
	"testing"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/reason"
)

func TestRetryWithoutACommandBeginsNothing(t *testing.T) {
	d := newDrive(t)
	d.step(&Lead{Term: 1, Level: txn.LevelOrder})
	d.all()
	d.step(&Submit{Token: 1, ID: homedID(0, 1, 1)})
	if r := d.answered(1); r == nil || r.Err == nil || r.Err.Code != reason.IDExpired || len(d.entries) > 0 {
		t.Errorf("got %+v and %d entries", r, len(d.entries))
	}
}
