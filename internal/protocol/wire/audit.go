package wire

import (
	"cmp"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/protocol/reason"
)

// AuditEntry records one operator action.
type AuditEntry struct {
	At      time.Time `json:"At"`
	Shard   uint32    `json:"Shard"`  // the shard that stores the entry
	Number  uint64    `json:"Number"` // sequence number within that shard
	Action  string    `json:"Action"`
	Subject string    `json:"Subject"` // a transaction, service, node or shard; empty for the cluster
	Detail  string    `json:"Detail"`
	By      string    `json:"By"` // empty if the request was not authenticated
	Reason  string    `json:"Reason"`

	// OfTransaction is true if the subject is a transaction. Only such entries form bulk actions.
	OfTransaction bool `json:"-"`
	// Count is the number of changes if there are several, and otherwise 0. The fields above then describe the latest.
	Count int `json:"Count,omitzero"`
	// Changes has the latest changes of a bulk action, newest first. The node that serves the client adds them.
	Changes []AuditChange `json:"-"`
}

// AuditChange is one of the changes of a bulk action.
type AuditChange struct{ Subject, Detail string }

// MaxAuditChanges limits AuditEntry.Changes.
const MaxAuditChanges = 1000

// AuditQuery selects entries of the audit trail.
type AuditQuery struct {
	PageSize  int    `json:"PageSize"` // 1..1000; 0 means 100
	PageToken string `json:"PageToken"`
}

// AuditPage is one page of the audit trail, newest entry first.
type AuditPage struct {
	Entries       []AuditEntry
	NextPageToken string
}

// AuditOrder compares entries in page order, newest first.
func AuditOrder(a, b *AuditEntry) int {
	return cmp.Or(b.At.Compare(a.At), cmp.Compare(a.Shard, b.Shard), cmp.Compare(b.Number, a.Number))
}

const auditToken = "%d-%d-%d"

// Token returns the page token for the entries after e.
func (e *AuditEntry) Token() string {
	return fmt.Sprintf(auditToken, e.At.UnixMilli(), e.Shard, e.Number)
}

// After decodes the page token into the previous page's last entry, with only the fields that
// AuditOrder needs. It returns nil for the first page.
func (q *AuditQuery) After() (*AuditEntry, *reason.Error) {
	if q.PageToken == "" {
		return nil, nil
	}
	var e AuditEntry
	var ms int64
	_, err := fmt.Sscanf(q.PageToken, auditToken, &ms, &e.Shard, &e.Number)
	e.At = time.UnixMilli(ms)
	if err != nil || e.Token() != q.PageToken {
		return nil, InvalidPageToken(q.PageToken)
	}
	return &e, nil
}
