package wire

import (
	"cmp"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/reason"
)

// AuditEntry is something that an operator did.
type AuditEntry struct {
	At      time.Time `json:"At"`
	Shard   uint32    `json:"Shard"`  // that keeps it
	Number  uint64    `json:"Number"` // counts the entries of that shard
	Action  string    `json:"Action"`
	Subject string    `json:"Subject"` // a transaction, service, node or shard; empty: the cluster
	Detail  string    `json:"Detail"`
	By      string    `json:"By"` // empty: there was no login
	Reason  string    `json:"Reason"`
}

// AuditQuery selects entries of the trail.
type AuditQuery struct {
	PageSize  int    `json:"PageSize"` // 1..1000; zero: 100
	PageToken string `json:"PageToken"`
}

// AuditPage is one page, the latest entry first.
type AuditPage struct {
	Entries       []AuditEntry
	NextPageToken string
}

// AuditOrder is the order of pages.
func AuditOrder(a, b *AuditEntry) int {
	return cmp.Or(b.At.Compare(a.At), cmp.Compare(a.Shard, b.Shard), cmp.Compare(b.Number, a.Number))
}

const auditToken = "%d-%d-%d"

// Token is that of the page behind the entry.
func (e *AuditEntry) Token() string {
	return fmt.Sprintf(auditToken, e.At.UnixMilli(), e.Shard, e.Number)
}

// Behind is as much of the entry before the page as AuditOrder needs; nil: it is the first page.
func (q *AuditQuery) Behind() (*AuditEntry, *reason.Error) {
	if q.PageToken == "" {
		return nil, nil
	}
	var e AuditEntry
	var ms int64
	_, err := fmt.Sscanf(q.PageToken, auditToken, &ms, &e.Shard, &e.Number)
	if e.At = time.UnixMilli(ms); err != nil || e.Token() != q.PageToken {
		return nil, NotAToken(q.PageToken)
	}
	return &e, nil
}
