package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/config"
	"github.com/assent-tx/assent/participant"
)

// databaseFlags are the flags of the commands that work directly on an agent's database.
type databaseFlags struct {
	Kind    string `default:"postgres" help:"Kind of database, as named in its agent command."`
	DSN     string `name:"dsn" env:"ASSENT_AGENT_DSN" placeholder:"DSN" help:"Connection string of the database, as for its agent."`
	DSNFile string `name:"dsn-file" type:"path" placeholder:"FILE" help:"File that contains only the DSN."`
	DSNCA   string `name:"dsn-ca" placeholder:"FILE" help:"CA that issued the server's certificate (PEM)."`
	DSNCert string `name:"dsn-cert" placeholder:"FILE" help:"Client certificate to present to the server (PEM)."`
	DSNKey  string `name:"dsn-key" placeholder:"FILE" help:"Private key of --dsn-cert (PEM)."`

	Prefix        string `placeholder:"NAME" help:"With --kind redis: the agent's --prefix."`
	TrustSettings bool   `help:"With --kind redis: as for the agent."`

	Credentials discovery.Credentials `embed:""`
}

// open opens the database with an agent that neither listens nor registers.
func (c *databaseFlags) open(
	ctx context.Context, std *streams, databases config.Databases, coordinator, command string, flags ...string,
) (*agent.Agent, error) {
	if slices.ContainsFunc(databases, func(k agent.Kind) bool { return k.Name == c.Kind && k.ActionsOnly }) {
		return nil, &exitError{exitUsage, fmt.Errorf("the %s agent has no prepared branches, so there is nothing to %s", c.Kind, command)}
	}
	// The database records each name. A real one would also replace the role that ends the service's own branches.
	flags = append(flags, "--service=(rebind)")
	if c.TrustSettings {
		flags = append(flags, "--trust-settings")
	}
	for name, value := range map[string]string{
		"dsn": c.DSN, "dsn-file": c.DSNFile, "dsn-ca": c.DSNCA, "dsn-cert": c.DSNCert,
		"dsn-key": c.DSNKey, "coordinator": coordinator, "prefix": c.Prefix,
	} {
		if value != "" {
			flags = append(flags, "--"+name+"="+value)
		}
	}
	settings, err := databases.Agent(c.Kind, flags...)
	if err != nil {
		return nil, &exitError{exitUsage, err}
	}
	settings.Credentials, settings.FinishOnly = c.Credentials, true
	return agent.Open(ctx, settings, "", nil, newLogger(std.err, "text", "error"))
}

type agentRebindCmd struct {
	databaseFlags
	Coordinator string `placeholder:"URL" help:"Coordinator to bind the database to (default: as for an agent)."`

	Commit   []string `placeholder:"ID" help:"Commit the prepared branches of this transaction; repeatable. \"all\" means all that --rollback does not name."`
	Rollback []string `placeholder:"ID" help:"Roll back the prepared branches of this transaction; repeatable. \"all\" means all that --commit does not name."`
	DryRun   bool     `help:"Show which coordinator owns the database and what is in doubt; change nothing."`
	Force    bool     `help:"Follow --commit and --rollback even if a deciding database cannot be reached, or says otherwise."`
}

// Help is shown by --help.
func (*agentRebindCmd) Help() string {
	return `A database belongs to the first coordinator that uses it and rejects all
others, because only that coordinator knows the outcome of the branches that it
prepared. If it is permanently lost (its data directories are gone and there is no
backup), this command binds the database to the current coordinator:

  assent agent rebind --dry-run
  assent agent rebind --commit 0197b0c4-8000-7abc-8000-000000000001 --rollback all
  assent agent rebind --kind mysql --dsn-file bank.dsn --dry-run

You must decide the in-doubt transactions yourself. Check their other participants: if
any of them has committed, you must commit here too. The old coordinator must
never run again.

The database of a service that uses an SDK is rebound in the same way. For SQLite, pass
--kind sqlite --dsn FILE. Only the service can end the branches of its own handlers, so end
those first: see "A database belongs to another coordinator" in the runbook.

Transactions with decided_by and joint commits are the exception: the command runs their check,
and ends them as it says. So rebind the deciding databases first, and start their agents. If two
databases decide each other's joint commits, rebind the first with --force alone: its
joint commits then stay prepared, for assent agent finish.`
}

// allBranches is the value of --commit or --rollback that matches every transaction not listed by ID.
const allBranches = "all"

// Run shows which cluster the database is bound to, and rebinds it to the given coordinator.
func (c *agentRebindCmd) Run(ctx context.Context, std *streams, databases config.Databases) error {
	for _, id := range c.Commit {
		if slices.Contains(c.Rollback, id) {
			return &exitError{exitUsage, fmt.Errorf("--commit and --rollback both name %s", id)}
		}
	}
	if c.Kind == "sqlite" {
		return c.rebindSQLite(ctx, std)
	}
	a, err := c.open(ctx, std, databases, c.Coordinator, "rebind")
	if err != nil {
		return err
	}
	defer a.Close()
	b, err := a.Binding(ctx)
	if err != nil {
		return err
	}
	if !printBinding(std, b.Cluster, b.Coordinator) {
		return nil
	}
	outcomes, objections := c.decide(ctx, std, a, b)
	undecided := printInDoubt(std, b.InDoubt, outcomes)
	jointOutcomes, jointObjections := c.decideJoint(ctx, std, a, b.Joint)
	objections = append(objections, jointObjections...)
	if len(b.Joint) > 0 {
		fmt.Fprintln(std.out)
		printJoint(std, b.Joint, jointOutcomes)
	}
	printRecentMarks(std, a.RecentMarks(ctx, shownMarks))
	switch {
	case c.DryRun:
		return nil
	case len(objections) > 0:
		for _, objection := range objections {
			fmt.Fprintln(std.err, quoteIfNeeded(objection.Error()))
		}
		return &exitError{exitRefused, errors.New("no branch was ended, because a deciding database does not confirm its outcome: " +
			"rebind that database and start its agent first, correct the flags as shown above, or use --force if you are sure")}
	case undecided > 0:
		return &exitError{exitRefused, fmt.Errorf(
			"%d branches are in doubt: decide each transaction with --commit ID or --rollback ID, or \"all\" for the rest", undecided)}
	}
	if err := finishJointBranches(ctx, a, jointOutcomes); err != nil {
		return err
	}
	if err := a.Rebind(ctx, b, func(d participant.InDoubt) participant.Phase { return outcomes[d.Transaction] }); err != nil {
		return err
	}
	fmt.Fprintln(std.out, "the database now belongs to this coordinator: start its agent or service")
	return nil
}

// printBinding reports whether the database needs a rebind.
func printBinding(std *streams, bound, coordinator string) (foreign bool) {
	w := table(std.out, "DATABASE OF", bound)
	row(w, "COORDINATOR", coordinator)
	_ = w.Flush() // a failure to print must not stop the command
	switch bound {
	case "":
		fmt.Fprintln(std.out, "the database is not bound yet: it will belong to the first coordinator that uses it")
	case coordinator:
		fmt.Fprintln(std.out, "the database belongs to this coordinator")
	default:
		return true
	}
	return false
}

// shownMarks is the number of local commits that rebind lists.
const shownMarks = 10

func printRecentMarks(std *streams, ids []string) {
	if len(ids) == 0 {
		return
	}
	fmt.Fprintln(std.out, "\nThis database has decided local commits or joint commits. Start its agent under its former name")
	fmt.Fprintln(std.out, "before you rebind other databases, so that the coordinator can find them. The newest are:")
	for _, id := range ids {
		fmt.Fprintln(std.out, "  "+quoteIfNeeded(id))
	}
}

// decide returns the outcome of each in-doubt transaction that has one, and what the deciding databases object to.
// A dry run asks none of them, because a check writes.
func (c *agentRebindCmd) decide(
	ctx context.Context, std *streams, a *agent.Agent, b *agent.Binding,
) (outcomes map[string]participant.Phase, objections []error) {
	outcomes = map[string]participant.Phase{}
	for _, d := range b.InDoubt {
		if _, decided := outcomes[d.Transaction]; decided && d.DecidedBy == "" {
			continue
		}
		chosen := c.outcome(d)
		if c.DryRun || c.Force && chosen != "" {
			outcomes[d.Transaction] = chosen
			continue
		}
		phase, warning, err := a.Decide(ctx, b, d, chosen)
		outcomes[d.Transaction] = phase
		if warning != "" {
			fmt.Fprintln(std.err, "warning:", quoteIfNeeded(warning))
		}
		if err != nil {
			objections = append(objections, err)
		}
	}
	return outcomes, objections
}

func printInDoubt(std *streams, branches []participant.InDoubt, outcomes map[string]participant.Phase) (undecided int) {
	if len(branches) == 0 {
		return 0
	}
	fmt.Fprintln(std.out)
	w := table(std.out, "IN DOUBT", "BRANCH", "PREPARED", "TO DO", "DECIDED BY")
	for _, d := range branches {
		if outcomes[d.Transaction] == "" {
			undecided++
		}
		row(w, d.Transaction, strconv.FormatUint(uint64(d.Branch), 10), preparedAt(d), string(outcomes[d.Transaction]), d.DecidedBy)
	}
	_ = w.Flush() // a failure to print must not stop the command
	return undecided
}

// outcome returns the outcome that the flags select for an in-doubt branch, or "" if they select none.
func (c *agentRebindCmd) outcome(d participant.InDoubt) participant.Phase {
	switch {
	case slices.Contains(c.Commit, d.Transaction):
		return participant.PhaseCommit
	case slices.Contains(c.Rollback, d.Transaction):
		return participant.PhaseRollback
	case slices.Contains(c.Commit, allBranches):
		return participant.PhaseCommit
	case slices.Contains(c.Rollback, allBranches):
		return participant.PhaseRollback
	}
	return ""
}
