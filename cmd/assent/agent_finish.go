package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/text/input"
	"github.com/assent-tx/assent/participant"
)

type agentFinishCmd struct {
	databaseFlags
	Coordinator string `placeholder:"URL" help:"Coordinator that confirms the outcome (default: as for an agent)."`

	Commit   []string `placeholder:"ID/BRANCH" xor:"outcome" help:"Commit this branch; repeatable. An ID alone means every branch of that transaction in the database."`
	Rollback []string `placeholder:"ID/BRANCH" xor:"outcome" help:"Roll back this branch, named as for --commit."`
	Force    bool     `help:"Finish the branch even if the coordinator or the deciding database cannot be reached, has not decided, or has decided otherwise."`

	Operations string `type:"path" placeholder:"FILE" xor:"repair" help:"End a reservation with the confirm or cancel in this operations file, instead of the stored one."`
	Discard    bool   `xor:"repair" help:"End a reservation without running any statements."`
	Reason     string `placeholder:"TEXT" help:"Reason for --operations or --discard; stored in the audit trail."`
}

// Help is shown by --help.
func (*agentFinishCmd) Help() string {
	return `Commits or rolls back an orphan: a prepared branch that no coordinator is going to
finish. While the agent is running, assent recovery ends this cluster's orphans without a DSN.
Without --commit or --rollback, this command lists the database's prepared branches.

  assent agent finish --kind redis --dsn-file shop.dsn
  assent agent finish --kind redis --dsn-file shop.dsn --commit 0197b0c4-8000-7abc-8000-000000000001/1

A branch of a joint commit, or of a transaction with decided_by, ends only as the deciding
database says. The command runs the check there, and stops if that is not possible.

Use the agent's DSN and --dsn-ca. The agent may keep running. The outcome is recorded in the database,
so the branch cannot run again. It must agree with the coordinator's decision, unless
that has expired, a restore has put it in doubt, or the log has lost the branch. Services that use
the Go SDK with PostgreSQLPrepared or MySQLPrepared have the same tables and are finished in the same way.`
}

// finishTimeout bounds the whole command, which may wait for a lock or a standby.
const finishTimeout = time.Minute

// Run lists the prepared branches, or finishes those that the flags name.
func (c *agentFinishCmd) Run(ctx context.Context, std *streams, databases config.Databases) error {
	phase, names := participant.PhaseCommit, c.Commit
	if len(c.Rollback) > 0 {
		phase, names = participant.PhaseRollback, c.Rollback
	}
	var wanted []branchName
	for _, name := range names {
		id, number, err := parseBranchName(name)
		if err != nil {
			return &exitError{exitUsage, fmt.Errorf("--%s: %w", phase, err)}
		}
		wanted = append(wanted, branchName{input.Value(name), id, number})
	}
	if c.repairs() && len(wanted) == 0 {
		return &exitError{exitUsage, errors.New("name the reservation with --commit or --rollback")}
	}
	var flags []string
	if c.Operations != "" {
		flags = append(flags, "--operations="+c.Operations)
	}
	ctx, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	a, err := c.open(ctx, std, databases, c.Coordinator, "finish", flags...)
	if err != nil {
		return err
	}
	defer a.Close()
	if len(wanted) == 0 {
		branches, err := a.Prepared(ctx, "")
		if err != nil {
			return err
		}
		jointBranches, err := a.JointBranches(ctx)
		if err != nil {
			return err
		}
		if printJoint(std, jointBranches, nil); len(branches) == 0 && len(jointBranches) > 0 {
			return nil
		}
		return printPrepared(std, branches)
	}
	for _, name := range wanted {
		if err := c.finish(ctx, std, a, name, phase); err != nil {
			return err
		}
	}
	return nil
}

// branchName is the value of --commit or --rollback. The number 0 means every branch of the transaction.
type branchName struct {
	text, id string
	number   uint32
}

func (c *agentFinishCmd) finish(ctx context.Context, std *streams, a *agent.Agent, name branchName, phase participant.Phase) error {
	if found, err := c.finishJoint(ctx, std, a, name, phase); found || err != nil {
		return err
	}
	branches, err := a.Prepared(ctx, name.id)
	if err != nil {
		return err
	}
	branches = slices.DeleteFunc(branches, func(b participant.InDoubt) bool { return name.number != 0 && b.Branch != name.number })
	if len(branches) == 0 && c.repairs() && name.number != 0 {
		// The operator still needs to know how it has ended.
		cluster, err := a.Cluster(ctx)
		if err != nil {
			return err
		}
		branches = []participant.InDoubt{{Transaction: name.id, Branch: name.number, Cluster: cluster}}
	}
	if len(branches) == 0 {
		return &exitError{exitRefused, fmt.Errorf(
			"%s is not prepared in this database: without --commit or --rollback, the command lists the branches that are", name.text)}
	}
	for _, b := range branches {
		if err := c.confirm(ctx, std, a, b, phase); err != nil {
			return err
		}
		if c.repairs() {
			if err := c.repair(ctx, std, a, b, phase); err != nil {
				return err
			}
			continue
		}
		if err := a.Finish(ctx, b, phase); err != nil {
			return err
		}
		fmt.Fprintf(std.out, "%s/%d is %s\n", b.Transaction, b.Branch, pastTense(phase))
	}
	return nil
}

func pastTense(phase participant.Phase) string {
	if phase == participant.PhaseRollback {
		return "rolled back"
	}
	return "committed"
}

// overruledError reports that the deciding database does not confirm an operator's choice.
func overruledError(err error) error {
	return &exitError{exitRefused, fmt.Errorf("%s; only --force overrules the deciding database", quoteIfNeeded(err.Error()))}
}

func (c *agentFinishCmd) confirm(ctx context.Context, std *streams, a *agent.Agent, b participant.InDoubt, phase participant.Phase) error {
	if c.Force {
		return nil
	}
	warning, err := a.Confirm(ctx, b, phase)
	if _, ruled := errors.AsType[*agent.RulingError](err); ruled {
		return overruledError(err)
	}
	if errors.Is(err, agent.ErrUnconfirmed) {
		return &exitError{exitRefused, fmt.Errorf("%w; check the transaction's other services, and use --force if you are sure", err)}
	}
	if warning != "" {
		fmt.Fprintln(std.err, "warning:", quoteIfNeeded(warning))
	}
	return err
}

func (c *agentFinishCmd) repairs() bool { return c.Discard || c.Operations != "" }

func (c *agentFinishCmd) repair(ctx context.Context, std *streams, a *agent.Agent, b participant.InDoubt, phase participant.Phase) error {
	operations, err := a.Describe(ctx, b)
	if err != nil {
		return err
	}
	request := outcome.Repair{Decision: outcome.Kind(phase), Discard: c.Discard}
	if err := a.RecordRepair(ctx, b, request, cmp.Or(c.Reason, "assent agent finish")); err != nil {
		if !c.Force {
			return &exitError{exitRefused, fmt.Errorf(
				"cannot record the request at the coordinator: %w; use the role operate, or --force to do without", err)}
		}
		fmt.Fprintf(std.err, "warning: cannot record the request at the coordinator: %v\n", err)
	}
	for _, operation := range operations { // first, because the row may be deleted once it has ended
		fmt.Fprintf(std.out, "operation of %s/%d: %s\n", b.Transaction, b.Branch, operation)
	}
	result, err := a.Repair(ctx, b, request)
	if err != nil {
		quoted := errors.New(quoteIfNeeded(err.Error())) // a SQL error can repeat a client's text
		if wire.FailedRepair(err).Result == wire.RepairRejected {
			return &exitError{exitRefused, quoted}
		}
		return quoted
	}
	fmt.Fprintf(std.out, "%s/%d: %s\n", b.Transaction, b.Branch, wire.RepairResult(result).Text())
	return repairError(wire.RepairResult(result), c.Discard, "")
}

// parseBranchName parses ID or ID/BRANCH. The branch is 0 if it is missing.
func parseBranchName(name string) (id string, branch uint32, err error) {
	id, suffix, hasBranch := strings.Cut(input.Value(name), "/")
	parsed, err := txnid.Parse(strings.ToLower(id))
	if err != nil {
		return "", 0, fmt.Errorf("%.64q is not a transaction id", id)
	}
	number, err := strconv.ParseUint(suffix, 10, 32)
	if hasBranch && (err != nil || number == 0) {
		return "", 0, fmt.Errorf("%.64q is not a branch number: the first branch is 1", suffix)
	}
	return parsed.String(), uint32(number), nil
}

func printPrepared(std *streams, branches []participant.InDoubt) error {
	if len(branches) == 0 {
		fmt.Fprintln(std.out, "no branch is prepared in this database")
		return nil
	}
	w := table(std.out, "BRANCH", "PREPARED", "DECIDED BY")
	for _, b := range branches {
		row(w, fmt.Sprintf("%s/%d", b.Transaction, b.Branch), preparedAt(b), b.DecidedBy)
	}
	return w.Flush()
}

// preparedAt returns the time of a branch's prepare. An XA branch has none if it was rolled back during the listing.
func preparedAt(b participant.InDoubt) string {
	if b.SinceMs == 0 {
		return "unknown"
	}
	return time.UnixMilli(b.SinceMs).UTC().Format(time.RFC3339)
}
