package server

import (
	"regexp"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/auth/access"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// owns reports whether the caller owns the transaction. A transaction that began without authentication
// belongs to every caller that would be allowed to submit it.
func (c *caller) owns(t *wire.Transaction) bool {
	if t.Owner != "" {
		return t.Owner == c.Name
	}
	return c.Has(access.Submit) && !slices.ContainsFunc(t.Branches, func(b wire.Branch) bool { return !c.Covers(access.Submit, b.Service) })
}

func (c *caller) seesData(t *wire.Transaction) bool { return c.Has(access.ReadData) || c.owns(t) }

// coordinatorAborts lists the abort reasons whose messages never quote a participant.
var coordinatorAborts = []reason.Code{
	reason.LockTimeout, reason.ClientRollback, reason.Deadlock, reason.Wounded, reason.IdleTimeout, reason.TooManyWaiters,
}

// redacted returns the transaction as the caller may see it. It does not modify the shared data that t
// points to.
func (c *caller) redacted(t wire.Transaction) wire.Transaction {
	if !c.Has(access.Read) {
		t = withoutOtherIDs(t)
		if t.Abort != nil && t.Abort.ByOperator() { // the operator's name and reason belong to the audit trail
			t.Abort = &wire.Abort{Reason: t.Abort.Reason, Message: reason.OperatorRollback, Retry: t.Abort.Retry}
		}
		if !c.owns(&t) { // any service can join a transaction, and must not learn what else it is about
			t.OmitSubject()
		}
	}
	if c.seesData(&t) {
		if t.Archived && c.Name != "" && !c.owns(&t) { // the history keeps results only for the owner's replays
			t.Branches = each(t.Branches, withoutBranchData)
		}
		return t
	}
	t = withoutData(t)
	if a := t.Abort; a != nil && !slices.Contains(coordinatorAborts, a.Reason) {
		t.Abort = &wire.Abort{Reason: a.Reason, Service: a.Service, Message: wire.Redact(a.Message), Retry: a.Retry}
	}
	return t
}

// idPattern matches a transaction id, or the start of one where a message was cut off.
const idPattern = `[0-9a-f]{8}-(?:[0-9a-f]{4}-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}|[0-9a-f-]*$)`

var (
	anyID   = regexp.MustCompile(idPattern)
	namedID = regexp.MustCompile(`transaction ` + idPattern)
)

// withoutOtherIDs removes the ids of the transactions that t has conflicted with. An id lets any identity
// with the submit role add steps to a transaction, and a refused step aborts it. Messages are edited here
// rather than where they are created, because the log also holds messages written by earlier versions.
func withoutOtherIDs(t wire.Transaction) wire.Transaction {
	if w := t.WaitsFor; w != nil {
		t.WaitsFor = &wire.LockWait{Key: w.Key, Mode: w.Mode}
	}
	if slices.ContainsFunc(t.Branches, func(b wire.Branch) bool { return b.QueuedBehind != "" }) {
		t.Branches = each(t.Branches, func(b wire.Branch) wire.Branch {
			b.QueuedBehind = ""
			return b
		})
	}
	if t.Abort == nil || !slices.Contains(coordinatorAborts, t.Abort.Reason) {
		return t
	}
	ids := namedID
	if t.Abort.Reason == reason.Deadlock { // this message also lists other transactions' keys, which may contain ids
		ids = anyID
	}
	abort := *t.Abort
	abort.Message = ids.ReplaceAllStringFunc(abort.Message, func(match string) string {
		if strings.HasSuffix(match, t.ID) {
			return match
		}
		return "another transaction"
	})
	t.Abort = &abort
	return t
}

// withoutData returns a copy of t without payloads, results and the error texts of participants.
func withoutData(t wire.Transaction) wire.Transaction {
	t.Branches, t.StepResults = each(t.Branches, withoutBranchData), nil
	for i := range t.Branches {
		t.Branches[i].LastError = wire.Redact(t.Branches[i].LastError)
	}
	return t
}

func withoutBranchData(b wire.Branch) wire.Branch {
	if len(b.Results)+len(b.Result)+len(b.Payloads) > 0 {
		b.Results, b.Result, b.Payloads, b.Withheld = nil, nil, nil, true
	}
	return b
}

// redactedText returns a service's error text as the caller may see it. A caller that may register the
// service sees all of it, because it could receive the service's payloads anyway.
func (c *caller) redactedText(service, text string) string {
	if c.Covers(access.ReadData|access.Register, service) {
		return text
	}
	return wire.Redact(text)
}

func (c *caller) redactedService(s wire.Service) wire.Service {
	s.Redact(c.redactedText)
	if !c.Covers(access.Register, s.Name) { // a service compares the stored URLs with its own, so it needs them whole
		s = withMaskedURLs(s)
	}
	return s
}

// withMaskedURLs returns a copy of s without the secrets that its URLs may hold, such as the key of a webhook.
func withMaskedURLs(s wire.Service) wire.Service {
	s.Actions, s.Instances = slices.Clone(s.Actions), slices.Clone(s.Instances)
	for _, u := range s.URLs() {
		*u = rm.MaskedURL(*u)
	}
	for i := range s.Instances {
		s.Instances[i].Address = rm.MaskedURL(s.Instances[i].Address)
	}
	return s
}
