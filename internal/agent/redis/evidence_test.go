//go:build integration

package redis

import (
	"errors"
	"testing"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/participant"
)

func TestWatermarkDoesNotRiseOnAnUnverifiedRun(t *testing.T) {
	t.Parallel()
	dsn, direct := newDatabase(t)
	f := open(t, settingsFor(withDSN(dsn)), direct)
	if err := f.db.ForgetOnRun(t.Context(), participant.Shard{Count: 1}, newID(), "another"); !errors.Is(err, evidence.ErrUnverified) {
		t.Errorf("error = %v, want %v", err, evidence.ErrUnverified)
	}
	if report, err := f.db.readEvidence(t.Context(), "", evidence.Request{}); err != nil || len(report.Watermarks) > 0 {
		t.Errorf("report = %+v, %v; want no watermark", report, err)
	}
}
