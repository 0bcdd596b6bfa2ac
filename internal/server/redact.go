package server

import (
	"slices"

	"github.com/assent-tx/assent/internal/access"
	"github.com/assent-tx/assent/internal/reason"
	"github.com/assent-tx/assent/internal/wire"
)

// owns reports whether the transaction is the caller's. One that began without a login
// is that of whoever could have submitted it.
func (c *caller) owns(t *wire.Transaction) bool {
	if t.Owner != "" {
		return t.Owner == c.Name
	}
	return c.Has(access.Submit) && !slices.ContainsFunc(t.Branches, func(b wire.Branch) bool { return !c.Covers(access.Submit, b.Service) })
}

// ownWords are the aborts whose messages never quote a participant.
var ownWords = []reason.Code{reason.LockTimeout, reason.ClientRollback, reason.Deadlock, reason.Wounded, reason.IdleTimeout, reason.TooManyWaiters}

// redacted is the transaction as the caller may see it. What t points to is shared, and stays as it is.
func (c *caller) redacted(t wire.Transaction) wire.Transaction {
	if c.Has(access.ReadData) || c.owns(&t) {
		return t
	}
	t = withoutData(t)
	if a := t.Abort; a != nil && !slices.Contains(ownWords, a.Reason) {
		t.Abort = &wire.Abort{Reason: a.Reason, Service: a.Service, Message: wire.Cause(a.Message)}
	}
	return t
}

// withoutData has branches of its own, without payloads, results and what participants answered instead.
func withoutData(t wire.Transaction) wire.Transaction {
	t.Branches, t.StepResults = slices.Clone(t.Branches), nil
	for i := range t.Branches {
		b := &t.Branches[i]
		b.LastError = wire.Cause(b.LastError)
		if len(b.Results)+len(b.Result)+len(b.Payloads) > 0 {
			b.Results, b.Result, b.Payloads, b.Withheld = nil, nil, nil, true
		}
	}
	return t
}

// redactedText is what a service has answered, as the caller may see it. Who registers a service
// gets its payloads anyway.
func (c *caller) redactedText(service, text string) string {
	if c.Covers(access.ReadData|access.Register, service) {
		return text
	}
	return wire.Cause(text)
}

func (c *caller) redactedService(s wire.Service) wire.Service {
	s.Health.LastError = c.redactedText(s.Name, s.Health.LastError)
	return s
}
