package lostcommits

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/evidence"
)

// The advice for a transaction rests on the records at all its services, including those that have lost nothing. So none of them
// has a verified run while the transaction is in the recovery list. A lower forgotten_below would not stop their clean-up: an
// agent remembers the highest one, and applies it to a restored database as soon as that is verified.
//
// The verifier looks for such services after each comparison, and at each interval. That would be too late after a restore
// of the cluster, which expires all earlier ids at once. A restored shard with hazards or old open transactions therefore
// sends no watermark for its first five minutes; see justRestored in package driver.

// RecoveryTime limits how long a transaction in the recovery list holds back the clean-up of its services.
const RecoveryTime = 7 * 24 * time.Hour

const pausedPrefix = "paused-"

// pausedRun stands for a run that is verified, but must delete no records. Like txn.NoRun, it matches no server. Unlike txn.NoRun,
// it shows a later check that the server has not changed, so days of commits need no comparison.
func pausedRun(run string) string { return pausedPrefix + evidence.RunOf(run) }

// StopsCleanup reports whether a service with this verified run deletes no old records.
func StopsCleanup(run string) bool { return run == txn.NoRun || strings.HasPrefix(run, pausedPrefix) }

// holdsWatermark reports whether a service must not delete records. Its own losses need the old watermark too, so that a server
// which has those commits can be recognized.
func (v *Verifier) holdsWatermark(service *txn.Service) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	stored := &service.Verification
	recoverable := len(stored.Lost) > len(stored.Aborted) && !stored.Unguarded && time.Since(unixMs(stored.SinceMs)) < RecoveryTime
	return recoverable || stored.More || v.kept[service.Name]
}

// keepEvidenceRegularly notices new hazards and orphans, and the entries that have left the list.
func (v *Verifier) keepEvidenceRegularly(ctx context.Context) {
	for {
		select {
		case <-time.After(interval):
			if slices.ContainsFunc(v.coordinator.Services(), func(s *txn.Service) bool { return s.Verification.Run != "" }) {
				v.keepEvidence(ctx)
			}
		case <-ctx.Done():
			return
		}
	}
}

// keepEvidence pauses the verified run of each service in question. A later check of the service resumes the run.
func (v *Verifier) keepEvidence(ctx context.Context) {
	v.keeping.Lock()
	defer v.keeping.Unlock()
	kept, complete := v.coordinator.InQuestion(ctx)
	for _, service := range v.coordinator.Services() {
		if stored := &service.Verification; StopsCleanup(stored.Run) {
			kept[service.Name] = kept[service.Name] || !complete // the rest of the list may need it
		} else if stored.Run != "" && kept[service.Name] {
			_ = v.setRun(ctx, service, pausedRun(stored.Run), stored.Caveat) // the next round retries
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.kept = kept
}
