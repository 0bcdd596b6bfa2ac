package driver

import (
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// inFlightCounter is implemented by an rm.Caller that knows how many of a shard's calls are in flight. The
// shard's remaining calls are queued, waiting for a free slot.
type inFlightCounter interface {
	InFlight(service string, shard uint32) int
}

// addHealth adds a service's health to u. It must run on the shard's loop.
func (d *Driver) addHealth(u *wire.ShardServiceStatus, sh *shard.Shard, at uint32, service string) {
	h := sh.Health(service)
	sent := h.InFlight
	if c, ok := d.caller.(inFlightCounter); ok && sent > 0 {
		sent = min(sent, c.InFlight(service, at))
	}
	u.Failed = unixMs(h.FailedMs)
	u.Health = wire.ServiceHealth{
		Responded: unixMs(h.RespondedMs), Failures: h.Failures, FailingSince: unixMs(h.FailingMs), LastError: h.LastError,
		InFlight: sent, Waiting: h.InFlight - sent + h.InBackoff, RetryAt: unixMs(h.RetryMs), Cause: causeOf(&h),
		InDoubt: h.InDoubt, InDoubtSince: unixMs(h.InDoubtMs), Stuck: h.Stuck,
		FailingMessages: h.FailingMessages, MessagesFailingSince: unixMs(h.MessagesFailingMs), MessageError: h.MessageError,
		QueuedMessages: h.QueuedMessages, OutboxPercent: h.OutboxPercent, LastCause: h.LastCause, MessageCause: h.MessageCause,
		FailingChecks: h.FailingChecks, ChecksFailingSince: unixMs(h.ChecksFailingMs), Heard: unixMs(h.HeardMs),
		WaitingSubmissions: h.WaitingSubmissions,
	}
	if lag := &h.OrderLag; lag.Key != "" {
		u.Health.OrderLag = wire.OrderLag{
			Key: strings.TrimPrefix(lag.Key, service+"/"), Head: lag.Head.String(), Behind: lag.Behind,
			Since: unixMs(lag.SinceMs), Moved: unixMs(lag.MovedMs), BlockedKeys: lag.BlockedKeys,
		}
	}
	nowUs := d.now().MonoUs
	recent := sh.RecentCalls(service, nowUs)
	u.Health.Recent = wire.RecentCalls{
		Calls: int(recent.Calls), RateLimited: int(recent.RateLimited),
		FailedPrepares: int(recent.FailedPrepares), HandledPrepares: int(recent.HandledPrepares),
		UnsentValidations: int(recent.UnsentValidations), FailedValidations: int(recent.FailedValidations),
		Intermittent: time.Duration(recent.IntermittentUs) * time.Microsecond,
		Conflicts:    conflictsOf(&recent.Conflicts, &h),
	}
	if h.PrepareCause == failure.VoteOverdue {
		h.PrepareError = wire.VoteOverdue
	}
	if recent.FailedPrepares > 0 {
		u.Health.Recent.PrepareError, u.Health.Recent.PrepareFailed = h.PrepareError, unixMs(h.PrepareFailedMs)
		u.Health.Recent.PrepareCause = h.PrepareCause
	}
	u.Health.Outbox, _ = sh.State().OutboxSize(service)
	u.Health.Cleanup = d.runners[at].heldCleanup(service)
	limit := sh.BranchLimit(service, d.now().MonoUs)
	u.Health.BranchLimit = wire.BranchLimit{
		FirstRejected: unixMs(limit.FirstRejectedMs), LastRejected: unixMs(limit.LastRejectedMs),
		Opened: unixMs(limit.OpenedMs), GaveUp: limit.GaveUp,
	}
}

func conflictsOf(c *shard.Conflicts, h *shard.Health) wire.Conflicts {
	conflicts := wire.Conflicts{
		Branches: int(c.Branches), Verdicts: int(c.Verdicts), ConflictSeconds: c.ConflictSeconds, VerdictSeconds: c.VerdictSeconds,
	}
	if c.ConflictSeconds != 0 {
		conflicts.Error, conflicts.Latest = h.ConflictError, unixMs(h.ConflictMs)
	}
	return conflicts
}

// causeOf returns the cause that the API reports for a service. A refusal that is retried has only the service's own text.
func causeOf(h *shard.Health) failure.Cause {
	switch cause := wire.CauseOf(h.LastCause, h.LastError).Public(); {
	case cause != "" || h.Failures == 0:
		return cause
	case h.Contact == shard.ContactNone:
		return failure.NoResponse
	case h.Contact == shard.ContactResponse:
		return failure.ErrorResponse
	}
	return ""
}

// maxIntermittentSilence is the silence after which even an intermittent service counts as down.
const maxIntermittentSilence = 30 * time.Second

// mergeHealth adds the shards' views to a service, and withdraws the cause NoResponse if the service is evidently running.
//
// A recent response is no such evidence, since a service that has just stopped has one too. The evidence is a response
// between calls that got none, as when prepares crash and rollbacks succeed. The service then counts as down only once it
// has been silent for twice as long as that went on. So the last responses of a stopping service cause little delay.
func mergeHealth(s *wire.Service, parts []wire.ShardServiceStatus) {
	s.Add(parts)
	h := &s.Health
	if h.Cause != failure.NoResponse {
		return
	}
	intermittent, silence := h.Recent.Intermittent, time.Duration(0)
	for i := range parts {
		p := &parts[i]
		if p.Health.Cause != failure.NoResponse || p.Failed.Before(h.Heard) {
			continue
		}
		silence = max(silence, min(p.Failed.Sub(h.Heard), p.Failed.Sub(h.FailingSince)))
		if p.Health.Heard.Before(p.Health.FailingSince) { // only other shards can have had a response since
			intermittent = max(intermittent, h.Heard.Sub(p.Health.FailingSince))
		}
	}
	if silence < min(2*intermittent, maxIntermittentSilence) {
		h.Cause = ""
	}
}

func contactOf(r *rm.Result) shard.Contact {
	switch {
	case r.Responded || r.Kind != rm.Indefinite:
		return shard.ContactResponse
	case r.Cause == failure.Silent:
		return shard.ContactNone
	}
	return shard.ContactUnknown
}
