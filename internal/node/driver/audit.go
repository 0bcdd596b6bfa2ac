package driver

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Audit lists operator actions, newest first. It reads the whole trail, which is bounded, because a bulk action has
// entries in every shard and must not reappear on later pages.
func (l Lists) Audit(ctx context.Context, q wire.AuditQuery) (wire.AuditPage, error) {
	after, refused := q.After()
	if refused != nil {
		return wire.AuditPage{}, refused
	}
	trail, err := l.auditTrail(ctx)
	if err != nil {
		return wire.AuditPage{}, err
	}
	list := slices.DeleteFunc(joinBulkActions(trail), func(e wire.AuditEntry) bool { return after != nil && wire.AuditOrder(after, &e) >= 0 })
	if size := pageSize(q.PageSize); len(list) > size {
		return wire.AuditPage{Entries: list[:size], NextPageToken: list[size-1].Token()}, nil
	}
	return wire.AuditPage{Entries: list}, nil
}

// auditTrail returns the entries of all shards, newest first.
func (l Lists) auditTrail(ctx context.Context) (trail []wire.AuditEntry, _ error) {
	if l.Parts.Shards() == 0 {
		return nil, wire.NotStarted()
	}
	for at := range l.Parts.Shards() {
		for q := (wire.AuditQuery{PageSize: txn.MaxAudited}); ; {
			part, err := l.Parts.AuditAt(ctx, at, q)
			if err != nil {
				return nil, err
			}
			trail = append(trail, part...)
			if len(part) <= q.PageSize {
				break
			}
			q.PageToken = part[len(part)-1].Token()
		}
	}
	slices.SortFunc(trail, func(a, b wire.AuditEntry) int { return wire.AuditOrder(&a, &b) })
	return trail, nil
}

// joinBulkActions returns one entry for each bulk action, and all other entries as they are. Both lists are newest first.
func joinBulkActions(trail []wire.AuditEntry) (list []wire.AuditEntry) {
	for _, group := range groupChanges(trail) {
		joined := group[0]
		if !slices.ContainsFunc(group, func(e wire.AuditEntry) bool { return e.Subject != joined.Subject || e.Count > 0 }) {
			list = append(list, group...) // such as the request for a repair and its result
			continue
		}
		joined.Count = 0
		for _, e := range group {
			joined.Count += max(e.Count, 1)
			if len(joined.Changes) < wire.MaxAuditChanges {
				joined.Changes = append(joined.Changes, wire.AuditChange{Subject: e.Subject, Detail: e.Detail})
			}
		}
		list = append(list, joined)
	}
	slices.SortFunc(list, func(a, b wire.AuditEntry) int { return wire.AuditOrder(&a, &b) })
	return list
}

// groupChanges groups the changes to transactions that one operator made with the same action and reason, each within
// txn.BulkGapMs of the next. Every other entry is a group of its own.
func groupChanges(trail []wire.AuditEntry) (groups [][]wire.AuditEntry) {
	type key struct{ action, by, reason string }
	oldestGroup := map[key]int{}
	for _, e := range trail {
		k := key{e.Action, e.By, e.Reason}
		e.OfTransaction = txn.AuditActionNamed(e.Action).OfTransaction()
		i, seen := oldestGroup[k]
		if !seen || !e.OfTransaction || groups[i][len(groups[i])-1].At.Sub(e.At) > txn.BulkGapMs*time.Millisecond {
			i, groups = len(groups), append(groups, nil)
		}
		oldestGroup[k], groups[i] = i, append(groups[i], e)
	}
	return groups
}

// AuditAt returns one shard's part of a page of the audit trail, plus one extra entry if there are more.
func (d *Driver) AuditAt(ctx context.Context, at uint32, q wire.AuditQuery) ([]wire.AuditEntry, error) {
	behind, refused := q.After()
	if refused != nil {
		return nil, refused
	}
	var trail []*txn.AuditEntry
	if err := d.lead(ctx, at, func(sh *shard.Shard) { trail = sh.State().AuditTrail() }); err != nil {
		return nil, err
	}
	var list []wire.AuditEntry
	for _, e := range trail {
		v := wire.AuditEntry{
			At:      unixMs(e.AtMs),
			Shard:   at,
			Number:  e.Number,
			Action:  e.Action.String(),
			Subject: e.Subject,
			Detail:  validText(e.Detail),
			By:      validText(e.By),
			Reason:  validText(e.Reason),
		}
		if e.Folded > 0 {
			v.Count = 1 + int(e.Folded)
		}
		if behind == nil || wire.AuditOrder(behind, &v) < 0 {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, func(a, b wire.AuditEntry) int { return wire.AuditOrder(&a, &b) })
	return list[:min(len(list), max(q.PageSize+1, 0))], nil
}

// Transferred records that an operator transferred a shard's leadership. This node must lead shard 0.
func (d *Driver) Transferred(ctx context.Context, of uint32, detail string) error {
	return d.administer(ctx, func(t shard.Token) shard.Event { return &shard.Transferred{Token: t, Shard: of, Detail: detail} })
}

// validText replaces invalid UTF-8, so that one entry cannot break the JSON or gRPC encoding of a page.
func validText(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
