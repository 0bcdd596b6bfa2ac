package driver

import (
	"context"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/core/shard"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Audit lists operator actions, newest first.
func (l Lists) Audit(ctx context.Context, q wire.AuditQuery) (wire.AuditPage, error) {
	size := pageSize(q.PageSize)
	list, err := merge(l, size, wire.AuditOrder, func(at uint32, behind *wire.AuditEntry, size int) ([]wire.AuditEntry, error) {
		part := wire.AuditQuery{PageSize: size, PageToken: q.PageToken}
		if behind != nil {
			part.PageToken = behind.Token()
		}
		return l.Parts.AuditAt(ctx, at, part)
	})
	if len(list) > size {
		return wire.AuditPage{Entries: list[:size], NextPageToken: list[size-1].Token()}, err
	}
	return wire.AuditPage{Entries: list}, err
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
			Detail:  e.Detail,
			By:      validText(e.By),
			Reason:  validText(e.Reason),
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
