package driver

import (
	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// inFlight is implemented by an rm.Caller that knows how many of a shard's calls are in flight. The
// shard's remaining calls are queued, waiting for a free slot.
type inFlight interface {
	InFlight(service string, shard uint32) int
}

// addHealth adds a service's health to u. It must run on the shard's loop.
func (d *Driver) addHealth(u *wire.Use, sh *shard.Shard, at uint32, service string) {
	h := sh.Health(service)
	sent := h.Asked
	if c, ok := d.caller.(inFlight); ok && sent > 0 {
		sent = min(sent, c.InFlight(service, at))
	}
	u.Failed = unixMs(h.FailedMs)
	u.Health = wire.ServiceHealth{
		Answered: unixMs(h.AnsweredMs), Failures: h.Failures, FailingSince: unixMs(h.FailingMs), LastError: h.LastError,
		InFlight: sent, Waiting: h.Asked - sent + h.Paused, RetryAt: unixMs(h.RetryMs), Cause: rm.Cause(h.LastError),
		InDoubt: h.InDoubt, InDoubtSince: unixMs(h.InDoubtMs), Stuck: h.Stuck,
		FailingMessages: h.FailingMessages, MessagesFailingSince: unixMs(h.MessagesFailingMs), MessageError: h.MessageError,
		QueuedMessages: h.QueuedMessages, OutboxPercent: h.OutboxPercent,
		FailingChecks: h.FailingChecks, ChecksFailingSince: unixMs(h.ChecksFailingMs),
	}
	u.Health.Outbox, _ = sh.State().MailAt(service)
	u.Health.Cleanup = d.runners[at].heldCleanup(service)
}
