package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/assent-tx/assent/internal/node/server/rest"
	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

type clusterGrowCmd struct {
	clientFlags
	reasonFlag
	Shards uint32        `required:"" placeholder:"N" help:"New number of shards: 2 to 16."`
	Check  bool          `help:"Only run the checks, and list what would change."`
	Yes    bool          `help:"Do not ask for confirmation."`
	Within time.Duration `default:"10m" help:"How long to wait for each step."`
}

// Help is shown by --help.
func (*clusterGrowCmd) Help() string {
	return `A cluster grows once, and that cannot be undone. All work pauses while the nodes restart themselves.
The command warns about agents inside the nodes that do not come back. It is safe to repeat.

Exit codes: 0 the cluster has grown; 3 the cluster may still be growing; 4 nothing was changed.`
}

const (
	// firstContactWait is how long the command waits for any response. An earlier run may have made the nodes restart.
	firstContactWait = 15 * time.Second
	// minGrowRequestWait allows for the dry run and the snapshots of a large state on busy nodes.
	minGrowRequestWait = 2 * time.Minute
	// agentsWait is how long the command waits for the agents inside the nodes. After that, assent status reports them.
	agentsWait        = 15 * time.Second
	maxListedServices = 20
)

// Run checks the cluster, asks for confirmation, requests the growth and waits for it.
func (c *clusterGrowCmd) Run(ctx context.Context, std *streams) error {
	fmt.Fprintln(std.err, "checking the nodes, and splitting a copy of the state")
	response, err := c.request(ctx, std, true)
	if err != nil {
		return err
	}
	if c.Check {
		return show(&c.clientFlags, std.out, response, growthText)
	}
	growth, err := read[rest.Growth](response)
	if err != nil {
		return err
	}
	if growth.State == wire.GrowthChecked {
		growthText(std.err, growth)
		if !c.Yes && !confirmed(std, fmt.Sprintf("Grow to %d shards?", c.Shards)) {
			return &exitError{exitRefused, errors.New("not confirmed, so nothing was changed; in a script, use --yes")}
		}
		fmt.Fprintln(std.err, "checking again, and taking a snapshot on every node")
		if _, err := c.request(ctx, std, false); err != nil {
			return err
		}
		fmt.Fprintln(std.err, "the growth is committed, and continues even if this command stops")
	}
	if err := pollGrowth(ctx, std, c.Within, func() (string, error) { return c.missingLeaders(ctx), nil }); err != nil {
		return err
	}
	down := c.awaitAgents(ctx, std)
	if response, err = rest.Encode(rest.Growth{Shards: c.Shards, State: wire.GrowthComplete, Changes: down}); err != nil {
		return err
	}
	return show(&c.clientFlags, std.out, response, growthText)
}

// awaitAgents waits for the agents inside the nodes, and warns about those that are not back. That is no failure of the
// command: the cluster has grown, and a script takes any other exit code to mean that it has not, or not yet.
func (c *clusterGrowCmd) awaitAgents(ctx context.Context, std *streams) (down []rest.GrowthChange) {
	var unknown error
	_ = pollGrowth(ctx, std, min(agentsWait, c.Within), func() (waitsFor string, _ error) { // the warnings below report a timeout
		down, unknown = c.agentsDown(ctx)
		if refused, ok := errors.AsType[*rejection](unknown); ok && !refused.retryable() || unknown == nil && len(down) == 0 {
			return "", nil
		}
		return "the nodes and their agents are starting", nil
	})
	if unknown != nil {
		fmt.Fprintf(std.err, "warning: cannot tell whether the agents inside the nodes are back; see assent status: %v\n", unknown)
	} else if len(down) > 0 {
		fmt.Fprintln(std.err, "warning: not everything is back after the growth; see assent status")
		listGrowthChanges(std.err, down)
	}
	return down
}

// agentsDown asks a grown cluster which agents inside its nodes are not serving.
func (c *clusterGrowCmd) agentsDown(ctx context.Context) ([]rest.GrowthChange, error) {
	response, err := c.client().do(ctx, http.MethodPost, clusterPath+":grow", rest.GrowBody{Shards: c.Shards, DryRun: true})
	if err != nil {
		return nil, err
	}
	growth, err := read[rest.Growth](response)
	if err != nil {
		return nil, err
	}
	if growth.State != wire.GrowthComplete {
		return nil, errors.New("the node knows no leader of some shard")
	}
	return growth.Changes, nil
}

func confirmed(std *streams, question string) bool {
	fmt.Fprintf(std.err, "%s Type yes to continue: ", question)
	line, _ := bufio.NewReader(std.in).ReadString('\n') // the end of the input means no
	fmt.Fprintln(std.err)
	line = strings.ToLower(strings.TrimSpace(line))
	return line == "yes" || line == "y"
}

// request repeats the request until it is accepted or rejected for good.
func (c *clusterGrowCmd) request(ctx context.Context, std *streams, dryRun bool) (response []byte, err error) {
	flags := c.clientFlags
	flags.Wait = max(flags.Wait, min(minGrowRequestWait, c.Within))
	body := rest.GrowBody{Shards: c.Shards, DryRun: dryRun}
	begun, contacted, attempts := time.Now(), !dryRun, 0
	err = pollGrowth(ctx, std, c.Within, func() (waitsFor string, err error) {
		response, err = flags.client().withReason(c.Reason).do(ctx, http.MethodPost, clusterPath+":grow", body)
		refused, responded := errors.AsType[*rejection](err)
		contacted = contacted || responded
		attempts++
		switch {
		case responded && (refused.Status == http.StatusNotFound || refused.Status == http.StatusMethodNotAllowed):
			return "", &exitError{exitRefused, errors.New("the node runs a version that cannot grow: upgrade every node of the cluster first")}
		case responded && (refused.retryable() || refused.Reason == string(reason.OutcomeUnknown)):
			return refused.Message, nil
		case responded && refused.concernsCaller() && !dryRun && attempts > 1:
			return "", &exitError{exitUnknown, fmt.Errorf("%w\n  an earlier attempt may have begun the growth", refused)}
		case errors.As(err, new(*unreachableError)) && (contacted || time.Since(begun) < min(firstContactWait, c.Within)):
			return "no node responds", nil
		}
		return "", err
	})
	return response, err
}

// missingLeaders describes the progress of a committed growth, or returns "" once every shard has a leader.
func (c *clusterGrowCmd) missingLeaders(ctx context.Context) string {
	response, err := c.client().do(ctx, http.MethodGet, clusterPath, nil)
	var v *rest.Cluster
	if err == nil {
		v, err = read[rest.Cluster](response)
	}
	if refused, ok := errors.AsType[*rejection](err); ok && !refused.retryable() {
		return refused.Message
	}
	if err != nil || v.Shards != c.Shards {
		return "the nodes are restarting"
	}
	led := 0
	for i := range v.Placement {
		if v.Placement[i].Leader != "" {
			led++
		}
	}
	if led < int(c.Shards) {
		return fmt.Sprintf("%d of %d shards have a leader", led, c.Shards)
	}
	return ""
}

// pollGrowth repeats attempt until it has nothing to wait for, and prints each new reason to wait.
func pollGrowth(ctx context.Context, std *streams, within time.Duration, attempt func() (waitsFor string, err error)) error {
	until, shown := time.Now().Add(within), ""
	for {
		waitsFor, err := attempt()
		if waitsFor == "" {
			return err
		}
		if ctx.Err() != nil || time.Now().After(until) {
			return &exitError{exitUnknown, fmt.Errorf("stopped waiting: %s\n  see assent status, then repeat the command", waitsFor)}
		}
		if waitsFor != shown {
			fmt.Fprintln(std.err, "waiting:", waitsFor)
			shown = waitsFor
		}
		time.Sleep(pollInterval)
	}
}

func growthText(out io.Writer, g *rest.Growth) {
	switch g.State {
	case wire.GrowthComplete:
		fmt.Fprintf(out, "the cluster has %d shards\n", g.Shards)
	case wire.GrowthCommitted:
		fmt.Fprintf(out, "the cluster is already growing to %d shards\n", g.Shards)
	case wire.GrowthChecked:
		fmt.Fprintf(out, "The cluster can grow to %d shards. This will change:\n\n", g.Shards)
		listGrowthChanges(out, g.Changes)
		fmt.Fprint(out, "\nAll work pauses while the nodes restart. A cluster grows once, and that cannot be undone.\n")
	}
}

func listGrowthChanges(out io.Writer, changes []rest.GrowthChange) {
	for _, change := range changes {
		fmt.Fprintf(out, "  - %s\n", change.Message)
		names := strings.Join(change.Services[:min(len(change.Services), maxListedServices)], ", ")
		if more := len(change.Services) - maxListedServices; more > 0 {
			names += fmt.Sprintf(" and %d more (see --check -o json)", more)
		}
		if names != "" {
			fmt.Fprintf(out, "    Services: %s\n", names)
		}
	}
}
