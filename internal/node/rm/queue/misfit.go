package queue

import (
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
)

// This file finds an instance whose handler knows all fields of a payload. An instance that does not know them declines
// the call, which is no failure. If all decline, the instance that fits best gets the call once more, and must respond
// as usual. So only a participant refuses, after it has looked for the outcome of an earlier attempt.

const (
	// offersBehindOneURL is how often a call is offered to the only address that responds, which may be a load
	// balancer in front of several versions. A message is not, because an event may have extra fields for good.
	offersBehindOneURL = 8
	// maxIgnoredBytes keeps the list of ignored fields well below the limits that servers have for headers.
	maxIgnoredBytes = 2048
)

// A decline is an instance's response to a payload that does not fit.
type decline struct {
	by      *rm.Instance
	unknown []string // empty if the instance cannot decode the payload
	reason  string
	cause   failure.Cause
}

// fit orders declines, from the best fit to the worst.
func (d decline) fit() int {
	if len(d.unknown) == 0 {
		return rm.MaxUnknownFields + 1
	}
	return len(d.unknown)
}

// ignoredFields are the fields of an action's messages that every instance has declined. Offering such a message to each
// instance again would be in vain, until the registration changes.
type ignoredFields struct {
	updatedMs uint64 // of the registration
	tokens    []string
	header    string
	tooMany   bool // so the action's messages may not be declined at all
}

// firstOffer returns the terms on which a call is offered to its n candidates.
func (q *Queue) firstOffer(j *job, n int) Terms {
	c := j.call
	switch {
	case !c.HasContract() || c.IsOpen() || c.AfterCommit && n == 1:
		return Terms{OnMisfit: c.LastResort()}
	case !c.AfterCommit || c.Phase != rm.Do:
		return Terms{OnMisfit: rm.Decline, IgnoreFields: c.Dropped}
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	ignored := q.ignoredIn(j)
	if ignored.tooMany {
		return Terms{}
	}
	return Terms{OnMisfit: rm.Decline, IgnoreFields: ignored.header}
}

// afterDeclines ends a call that none of its n candidates has taken, and that at least one has declined.
func (q *Queue) afterDeclines(j *job, declines []decline, n int) rm.Result {
	best := slices.MinFunc(declines, func(a, b decline) int { return a.fit() - b.fit() })
	switch c := j.call; {
	case c.AfterCommit && c.Phase == rm.Do && len(declines) == n:
		q.ignoreFromNowOn(j, best.unknown, declines)
	case !c.AfterCommit && len(declines) == 1:
		for range offersBehindOneURL - 1 {
			if r := q.sendTo(j, best.by); !r.Misfit || j.attempt.AbandonReason() != "" {
				return r
			}
		}
	}
	if c := j.call; c.Phase == rm.Do && c.IsExternal() && c.MayHaveRun && len(best.unknown) > 0 {
		// A refusal would say nothing about the earlier attempt, so the call waits for a version that can ask the provider.
		// A payload that cannot be decoded does not wait, because there may never be such a version.
		return rm.Result{Reason: best.reason, Cause: best.cause, Responded: true}
	}
	j.attempt.Terms = Terms{OnMisfit: j.call.LastResort(), IgnoreFields: j.call.Dropped}
	return q.sendTo(j, best.by)
}

// ignoredIn returns the fields to ignore in a message. q.mu must be held.
func (q *Queue) ignoredIn(j *job) ignoredFields {
	ignored := q.ignored[j.call.Service][j.call.Action]
	if ignored.updatedMs != j.endpoint.UpdatedMs {
		return ignoredFields{updatedMs: j.endpoint.UpdatedMs}
	}
	return ignored
}

// ignoreFromNowOn remembers those of the fields that no instance knows.
func (q *Queue) ignoreFromNowOn(j *job, fields []string, declines []decline) {
	q.mu.Lock()
	defer q.mu.Unlock()
	ignored := q.ignoredIn(j)
	if ignored.tooMany {
		return
	}
	for _, field := range fields {
		knows := func(d decline) bool { return len(d.unknown) > 0 && !slices.Contains(d.unknown, field) }
		if !slices.ContainsFunc(declines, knows) && !slices.Contains(ignored.tokens, field) {
			ignored.tokens = append(ignored.tokens, field)
		}
	}
	ignored.header = strings.Join(ignored.tokens, ",")
	ignored.tooMany = len(fields) == rm.MaxUnknownFields || len(ignored.header) > maxIgnoredBytes
	if q.ignored[j.call.Service] == nil {
		q.ignored[j.call.Service] = map[string]ignoredFields{}
	}
	q.ignored[j.call.Service][j.call.Action] = ignored
}
