package agent

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/internal/text/logging"
)

// An application normally ends the branches of its joint commits within milliseconds. If it dies first, the agent does:
//
//	a listing ──► the branches that the previous listing had too ──► one round for each decider: check, then end
//
// The wait for a second listing only spares applications that are alive, because a check makes a later mark fail. Safety
// does not depend on it, nor on how old a listing or a result is. Every instance of a service may therefore recover at once.
//
// Rounds run beside each other and beside the listings, so a decider that does not respond delays only its own branches.

const (
	checksPerDecider = 4 // at a time
	// jointFinishers limits the connections that end branches. Each may wait for a standby until databaseTimeout.
	jointFinishers = 2
	// bindingTimeout is short, because the rounds wait for that read.
	bindingTimeout = 2 * time.Second
)

// decider is the part of a name that identifies the deciding database.
type decider struct {
	joint.Database
	digest string
}

// jointBranches is the state of the recovery. The zero value is ready to use.
type jointBranches struct {
	mu     sync.Mutex
	listed map[joint.Name]joint.Stuck // the last listing; Cause is empty until a round has failed to end the branch
	busy   map[decider]bool           // the deciders whose round is running

	listedAt time.Time

	failedListings int   // in a row, for lack of a privilege
	listingErr     error // of the latest listing
}

// recordListing stores the error of a listing, or nil. Only a missing privilege counts, because an outage has its own finding.
func (j *jointBranches) recordListing(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.listingErr = err
	j.failedListings++
	if !errors.Is(err, agentlink.ErrCannotRecover) {
		j.failedListings = 0
	}
}

// lastingFailure returns the latest error if the listings have failed for stuckIntervals, and otherwise "".
func (j *jointBranches) lastingFailure() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failedListings < stuckIntervals {
		return ""
	}
	return j.listingErr.Error()
}

// update stores a listing. It returns the branches for a round of each decider that has none running, and notes those
// rounds as running.
func (j *jointBranches) update(branches []joint.Branch) map[decider][]joint.Name {
	j.mu.Lock()
	defer j.mu.Unlock()
	previous, elapsed := j.listed, time.Since(j.listedAt)
	j.listed, j.listedAt = make(map[joint.Name]joint.Stuck, len(branches)), time.Now()
	for _, b := range branches {
		state, seen := previous[b.Name]
		if seen && b.DeciderDigest != "" { // the age of an XID depends on the application's clock, which may be ahead
			b.Age = state.Age + elapsed
		}
		state.Branch = b
		j.listed[b.Name] = state
	}
	rounds := map[decider][]joint.Name{}
	for name := range j.listed { // in random order, so that a branch whose check always fails cannot starve the others
		d := decider{name.Decider, name.DeciderDigest}
		if _, seen := previous[name]; seen && !j.busy[d] {
			rounds[d] = append(rounds[d], name)
		}
	}
	if j.busy == nil {
		j.busy = map[decider]bool{}
	}
	for d := range rounds {
		j.busy[d] = true
	}
	return rounds
}

func (j *jointBranches) endRound(d decider) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.busy, d)
}

// record stores why a branch is still prepared. A nil obstacle means that the branch has ended.
func (j *jointBranches) record(name joint.Name, o *obstacle) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if o == nil {
		delete(j.listed, name)
	} else if state, ok := j.listed[name]; ok {
		state.Cause, state.Detail = o.cause, o.detail
		j.listed[name] = state
	}
}

// StuckJoint returns the branches of joint commits that the agent has tried to end, and that its last listing had. The
// oldest comes first.
func (a *Agent) StuckJoint() (stuck []joint.Stuck) {
	j := &a.jointBranches
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, state := range j.listed {
		if state.Cause != "" {
			stuck = append(stuck, state)
		}
	}
	slices.SortFunc(stuck, func(x, y joint.Stuck) int { return cmp.Or(cmp.Compare(y.Age, x.Age), cmp.Compare(x.ID, y.ID)) })
	return stuck
}

// obstacle is why a branch could not be ended.
type obstacle struct {
	cause  joint.Cause
	detail string
}

// concernsDecider reports whether the other branches of the same decider would meet the same obstacle.
func (o *obstacle) concernsDecider() bool {
	return o != nil && (o.cause == joint.Silent || o.cause == joint.Unregistered || o.cause == joint.Replaced)
}

// jointRecovery ends the abandoned branches of one database.
type jointRecovery struct {
	*Agent
	db        JointDatabase
	finishers chan struct{} // a semaphore
	cluster   string        // the one to which the database was bound at the latest successful read; the rounds do not use it
}

func (a *Agent) recoverJointForever(ctx context.Context, db JointDatabase) {
	r := &jointRecovery{Agent: a, db: db, finishers: make(chan struct{}, jointFinishers)}
	var rounds sync.WaitGroup
	defer rounds.Wait()
	var failures logging.Streak
	for {
		// A ticker could fire twice in a row after a slow listing, and a healthy branch would then be in both listings.
		select {
		case <-ctx.Done():
			return
		case <-time.After(a.settings.JointInterval):
		}
		if err := r.startRounds(ctx, &rounds); ctx.Err() == nil {
			failures.Report(a.log, err, "cannot list the branches of joint commits; will retry")
		}
	}
}

func (r *jointRecovery) startRounds(ctx context.Context, rounds *sync.WaitGroup) error {
	queryCtx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	branches, err := r.db.JointBranches(queryCtx)
	r.jointBranches.recordListing(err)
	if err != nil {
		return err
	}
	// The read can wait for a table lock, such as that of VACUUM FULL, which in turn waits for a branch that only this recovery
	// will end. So the binding is read before any branch needs it, and an earlier result replaces a read that fails.
	var unread error
	if len(branches) > 0 || r.cluster == "" {
		unread = r.readCluster(ctx)
	}
	for d, names := range r.jointBranches.update(branches) {
		foreign := r.checkCluster(d.Cluster, unread)
		rounds.Go(func() {
			defer r.jointBranches.endRound(d)
			r.runRound(ctx, names, foreign)
		})
	}
	return nil
}

func (r *jointRecovery) readCluster(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, bindingTimeout)
	defer cancel()
	cluster, err := r.db.Cluster(ctx)
	if err == nil {
		r.cluster = cluster
	}
	return err
}

// checkCluster returns an obstacle unless the database is known to serve a branch's cluster. unread is the error of the latest
// attempt to read the binding.
func (r *jointRecovery) checkCluster(cluster string, unread error) *obstacle {
	switch {
	case cluster == r.cluster:
		return nil
	case unread != nil:
		return &obstacle{joint.Unfinished, "cannot read assent_cluster, perhaps because a statement waits to lock it: " + unread.Error()}
	}
	return &obstacle{joint.OtherCluster, "the branch belongs to the cluster " + cluster + ", which this database does not serve"}
}

// runRound tries to end branches that have the same decider. If known is not nil, it only records that obstacle for each.
func (r *jointRecovery) runRound(ctx context.Context, names []joint.Name, known *obstacle) {
	var shared atomic.Pointer[obstacle] // once it is set, the round sends no more checks
	shared.Store(known)
	var attempts errgroup.Group
	attempts.SetLimit(checksPerDecider)
	for _, name := range names {
		attempts.Go(func() error {
			o := shared.Load()
			if o == nil {
				if o = r.end(ctx, name); o.concernsDecider() {
					shared.Store(o)
				}
			}
			r.jointBranches.record(name, o)
			return nil
		})
	}
	_ = attempts.Wait() // no attempt returns an error
}

// end ends a branch as its check says, or returns why it cannot.
func (r *jointRecovery) end(ctx context.Context, name joint.Name) *obstacle {
	check, err := r.coord.checkJoint(ctx, name.Decider.Cluster, name)
	switch {
	case err != nil:
		return &obstacle{joint.Silent, err.Error()}
	case check.Ruling != localcommit.MustCommit && check.Ruling != localcommit.MustRollBack:
		return &obstacle{check.Cause, check.Explanation}
	}
	r.finishers <- struct{}{} // the holders give up when ctx ends
	defer func() { <-r.finishers }()
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	if err := r.db.FinishJoint(ctx, name, check.Ruling == localcommit.MustCommit); err != nil {
		return &obstacle{joint.Unfinished, err.Error()}
	}
	r.log.Info("recovered a branch of a joint commit, which its application had left prepared",
		"transaction", name.ID, "decided_by", name.DecidedBy(), "ruling", string(check.Ruling))
	return nil
}
