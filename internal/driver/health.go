package driver

import (
	"github.com/assent-tx/assent/internal/rm"
	"github.com/assent-tx/assent/internal/shard"
	"github.com/assent-tx/assent/internal/wire"
)

// inFlight is implemented by an rm.Caller that knows how many of a shard's calls are in flight. The
// shard's remaining calls are queued, waiting for a free slot.
type inFlight interface {
	InFlight(service string, shard uint32) int
}

// use adds a service's health to u. It must run on the shard's loop.
func (n *Node) use(u *wire.Use, sh *shard.Shard, at uint32, service string) {
	h := sh.Health(service)
	flying := h.Asked
	if c, ok := n.caller.(inFlight); ok && flying > 0 {
		flying = min(flying, c.InFlight(service, at))
	}
	u.Failed = unixMs(h.FailedMs)
	u.Health = wire.ServiceHealth{
		Answered: unixMs(h.AnsweredMs), Failures: h.Failures, FailingSince: unixMs(h.FailingMs), LastError: h.LastError,
		InFlight: flying, Waiting: h.Asked - flying + h.Paused, RetryAt: unixMs(h.RetryMs), Cause: rm.Cause(h.LastError),
		InDoubt: h.InDoubt, InDoubtSince: unixMs(h.InDoubtMs), Stuck: h.Stuck,
		FailingMessages: h.FailingMessages, MessagesFailingSince: unixMs(h.MessagesFailingMs), MessageError: h.MessageError,
	}
	u.Health.Outbox, _ = sh.State().MailAt(service)
}
