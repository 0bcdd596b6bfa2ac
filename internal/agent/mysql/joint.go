package mysql

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	sdksql "github.com/assent-tx/assent/sdk/sql"
)

var _ agent.JointDatabase = (*database)(nil)

// allowJointCommits lets the database decide joint commits and, except on MariaDB, prepare their branches. An account that lacks
// a privilege for that still checks local commits, and the probe of an application then reports what is missing.
func (d *database) allowJointCommits(ctx context.Context) error {
	if err := d.installJointProcedures(ctx, sdksql.MySQLJoint); err != nil {
		return err
	}
	xa := d.worker.SDK.JointXA()
	if xa == nil {
		return nil
	}
	err := xa.Allow(ctx)
	if err != nil && !errors.Is(err, agentlink.ErrCannotRecover) {
		return err
	}
	if allowed := err == nil; d.jointXA.Swap(allowed) != allowed {
		d.jointXAChanged.Store(true)
	}
	return d.installJointProcedures(ctx, sdksql.MySQLJointXA)
}

// registerJointXA registers again after XA_RECOVER_ADMIN was granted or revoked, because the probes of applications follow the
// registration. If it fails, the next call retries.
func (d *database) registerJointXA(ctx context.Context) error {
	if !d.jointXAChanged.Swap(false) {
		return nil
	}
	if err := d.syncRegistration(ctx); err != nil {
		d.jointXAChanged.Store(true)
		return fmt.Errorf("register after a change of XA_RECOVER_ADMIN: %w", err)
	}
	return nil
}

func (d *database) installJointProcedures(ctx context.Context, script string) error {
	const databaseAccessDenied, procedureAccessDenied = 1044, 1370
	for _, match := range createProcedure.FindAllStringSubmatch(script, -1) {
		statement, name := match[1], match[2]
		err := d.installProcedure(ctx, name, statement)
		if hasCode(err, databaseAccessDenied) || hasCode(err, procedureAccessDenied) {
			d.log.Debug("joint commits are off: if you need them, grant CREATE ROUTINE", "error", err)
			return nil
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// JointBranches implements agent.JointDatabase. XA RECOVER has no ages, so they count from the time in the id.
func (d *database) JointBranches(ctx context.Context) (branches []joint.Branch, err error) {
	xa := d.worker.SDK.JointXA()
	if xa == nil {
		return nil, nil
	}
	xids, err := xa.Prepared(ctx)
	for _, xid := range xids {
		id, _ := txnid.Parse(xid.ID) // an XID has a valid id
		branches = append(branches, joint.Branch{Name: xid.Name, Age: max(time.Since(time.UnixMilli(int64(id.UnixMs()))), 0)})
	}
	return branches, err
}

// FinishJoint implements agent.JointDatabase. The name comes from JointBranches, so the server is not MariaDB.
func (d *database) FinishJoint(ctx context.Context, name joint.Name, commit bool) error {
	return d.worker.SDK.JointXA().Finish(ctx, name, commit)
}
