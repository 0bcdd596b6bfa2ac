package console

import (
	"cmp"
	"context"
	"html/template"
	"slices"
	"strings"

	"github.com/assent-tx/assent/internal/protocol/wire"
)

type auditList struct {
	Rows  []auditRow
	Pager pager
}

type auditRow struct {
	*wire.AuditEntry
	What    template.HTML // the action in words, with its subject
	Summary string        // the detail, or those of all its changes
	Omitted int           // changes that are counted but not listed
}

// auditLabels has the words that precede the subject of each action. A drain or a removal is recorded when it begins.
var auditLabels = map[string]string{
	"settle":          "Settled a branch of",
	"drop":            "Dropped a message of",
	"republish":       "Asked to republish a message of",
	"repair":          "Repaired a reservation of",
	"resolve":         "Resolved the hazard of",
	"rollback":        "Rolled back",
	"register":        "Registered",
	"change_address":  "Changed the address of",
	"remove_instance": "Removed an instance of",
	"accept_broker":   "Accepted another broker for",
	"declare_rate":    "Declared the rate of",
	"delete":          "Began removing",
	"drain":           "Began draining",
	"undrain":         "Stopped draining or removing",
	"remove":          "Began removing",
	"transfer":        "Transferred leadership of",
	"replicas":        "Set the number of replicas",
	"grow":            "Grew the cluster",
	"release":         "Ended the pause of",
	"restore":         "Restored the cluster from a backup",
	"accept_loss":     "Accepted the loss of idempotency keys at",
	"resolve_lost":    "Resolved the lost commits of",
}

// bulkLabels describes each action that can have several changes. The placeholder is their number.
var bulkLabels = map[string]string{
	"settle":    "Settled %s branches",
	"drop":      "Dropped %s messages",
	"republish": "Asked to republish %s messages",
	"repair":    "Repaired reservations, in %s steps",
	"resolve":   "Resolved %s transactions",
	"rollback":  "Rolled back %s transactions",
}

func auditRowOf(e *wire.AuditEntry) auditRow {
	label := cmp.Or(auditLabels[e.Action], codeLabel(e.Action))
	switch {
	case e.Count > 0:
		return auditRow{e, markup(bulkLabels[e.Action], number(e.Count)), summarizeChanges(e.Changes), e.Count - len(e.Changes)}
	case e.OfTransaction:
		return auditRow{AuditEntry: e, What: markup("%s ", label) + idLink(e.Subject), Summary: e.Detail}
	}
	return auditRow{AuditEntry: e, What: markup("%s %s", label, e.Subject), Summary: e.Detail}
}

// summarizeChanges returns the first few distinct details of a bulk action's changes.
func summarizeChanges(changes []wire.AuditChange) string {
	const shown = 4
	var details []string
	for _, c := range changes {
		if c.Detail == "" || slices.Contains(details, c.Detail) {
			continue
		}
		if len(details) == shown {
			return strings.Join(details, "; ") + "; and others"
		}
		details = append(details, c.Detail)
	}
	return strings.Join(details, "; ")
}

func readAudit(ctx context.Context, v *pageRequest) (view, error) {
	found, err := v.api.Audit(ctx, wire.AuditQuery{PageSize: rowsPerPage, PageToken: v.Query.Get("after")})
	d := &auditList{Pager: v.pager(number(len(found.Entries))+" on this page, newest first", found.NextPageToken)}
	for i := range found.Entries {
		d.Rows = append(d.Rows, auditRowOf(&found.Entries[i]))
	}
	return view{Title: "Audit trail", Data: d}, err
}
