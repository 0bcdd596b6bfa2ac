package backend

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant/internal/store"
)

// afterAllIDs sorts after every transaction id.
const afterAllIDs = "g"

// JointMarks implements jointmarks.Table. It sees only the marks that this service has decided for the cluster to which its
// database is bound. The marks of an earlier cluster stay, because other databases may still have its branches.
type JointMarks struct {
	b       *Backend
	queries DecisionCleanup
}

// JointMarks returns the marks of an SQL agent whose backend for branches is b.
func (b *Backend) JointMarks() JointMarks {
	return JointMarks{b, b.Driver.(cleanupDriver).DecisionCleanup()}
}

// scopePattern returns the LIKE pattern of the service's scopes.
func (m JointMarks) scopePattern(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, m.b.CallTimeout)
	defer cancel()
	cluster, err := m.b.BoundTo(ctx)
	return joint.Database{Cluster: cluster, Service: m.b.Service, Identity: m.b.Identity}.ScopePrefix() + "%", err
}

// Scan reads the whole table, in pages that each have a timeout.
func (m JointMarks) Scan(ctx context.Context, visit func(id txnid.ID, scope string) bool) error {
	pattern, err := m.scopePattern(ctx)
	for after := ""; err == nil && after != afterAllIDs; {
		var marks []evidence.Mark
		marks, after, err = m.page(ctx, after, pattern)
		for _, mark := range marks {
			if id, err := txnid.Parse(mark.Transaction); err == nil && !visit(id, mark.Scope) {
				return nil
			}
		}
	}
	return err
}

// page returns the matching marks among the next forgetScanRows rows, and the id at which those rows end.
func (m JointMarks) page(ctx context.Context, after, pattern string) (marks []evidence.Mark, end string, err error) {
	ctx, cancel := context.WithTimeout(ctx, m.b.CallTimeout)
	defer cancel()
	pages := deletion{page: m.queries.Page}
	err = m.b.scan(ctx, func(q store.Querier) (err error) {
		marks = nil // the read may be repeated
		if end, err = pages.skip(ctx, q, after, afterAllIDs, forgetScanRows); err != nil {
			return err
		}
		var mark evidence.Mark
		return store.ForEachRow(ctx, q, m.queries.FindJoint, []any{after, end, pattern}, []any{&mark.Transaction, &mark.Scope}, func() {
			marks = append(marks, mark)
		})
	})
	return marks, end, err
}

// Delete raises no watermark, so it does not wait for the coordinator to verify the server's run.
func (m JointMarks) Delete(ctx context.Context, ids []txnid.ID) error {
	ctx, cancel := context.WithTimeout(ctx, m.b.CallTimeout)
	defer cancel()
	transactions := make([]string, len(ids))
	for i, id := range ids {
		transactions[i] = id.String()
	}
	background := m.b.Bookkeeping
	background.Background = true
	return m.b.DB.Transact(ctx, background, func(tx *sql.Tx) (bool, error) {
		if err := m.b.preferIndexes(ctx, tx); err != nil {
			return false, err
		}
		return true, m.queries.Remove(ctx, tx, transactions)
	})
}

// NewestBefore returns the highest id of a mark that is below the given id, or "".
func (m JointMarks) NewestBefore(ctx context.Context, before string) (id string, err error) {
	pattern, err := m.scopePattern(ctx)
	if err == nil {
		err = m.b.scan(ctx, func(q store.Querier) error {
			return q.QueryRowContext(ctx, m.queries.NewestJoint, before, pattern).Scan(&id)
		})
	}
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return "", fmt.Errorf("look for the newest joint commit: %w", err)
	}
	return id, nil
}

// jointLister is the Driver of a database in which the branches of joint commits have a joint.Name.
type jointLister interface {
	ListJoint(ctx context.Context, limit int) (names []string, err error)
}

// JointXA returns nil unless the branches of joint commits are XA transactions in this database.
func (b *Backend) JointXA() agentlink.JointXA {
	if d, can := b.Driver.(interface{ JointXA() agentlink.JointXA }); can {
		return d.JointXA()
	}
	return nil
}

// ListJoint sets JointBranches, JointXIDs or JointDenied in a report. It sets none if the database cannot have such branches.
func (b *Backend) ListJoint(ctx context.Context, report *evidence.Report) error {
	if lister, can := b.Driver.(jointLister); can {
		names, err := lister.ListJoint(ctx, joint.MaxListed+1)
		if err != nil {
			return fmt.Errorf("list the branches of joint commits: %w", err)
		}
		report.JointBranches = append([]string{}, names...)
	} else if xa := b.JointXA(); xa != nil {
		xids, err := xa.Confirmed(ctx)
		if errors.Is(err, agentlink.ErrCannotRecover) {
			// Prepared succeeds if the database allows no branches. That result is not confirmed, so the report gets no list.
			_, err = xa.Prepared(ctx)
			if report.JointDenied = errors.Is(err, agentlink.ErrCannotRecover); report.JointDenied {
				return nil
			}
			return err
		}
		if err != nil {
			return err
		}
		report.JointXIDs = make([]string, len(xids))
		for i, xid := range xids {
			report.JointXIDs[i] = xid.String()
		}
	}
	if len(report.JointBranches)+len(report.JointXIDs) > joint.MaxListed {
		return fmt.Errorf("more than %d branches of joint commits are prepared", joint.MaxListed)
	}
	return nil
}
