package sqlagent

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/protocol/outcome"
	"github.com/assent-tx/assent/internal/sdk/agentlink"
	"github.com/assent-tx/assent/participant"
)

// Link is embedded by an agent's Preparer.
type Link = agentlink.Link[participant.Call, participant.Vote]

// Engine runs the statements of reservations on one kind of server.
type Engine interface {
	// RunAlone takes the locks, runs the steps and then checks deferred constraints, in a local transaction of the SDK.
	// Its errors are those of a participant.Preparer.
	RunAlone(ctx context.Context, tx *sql.Tx, locks KeyLocks, steps []Step) ([]Result, error)
	// RunGroup calls f with a new local transaction, which it rolls back unless f has committed it. RunGroup must not wait
	// for a connection that other work can take. Only one call of RunGroup runs at a time. RunGroup may start over if the
	// first request has failed on its key locks. resets is true if Step.TouchesSettings is true for a step of the group.
	RunGroup(ctx context.Context, resets bool, f func(GroupTx) error) error
	// MayDefer reports whether the database may have deferrable constraints.
	MayDefer() bool
	// Tables is a TablesFunc.
	Tables(ctx context.Context, s *Statement) ([]Table, error)
}

// Reservations runs the branches whose operations reserve.
//
//	call ──► the branch's turn ──► group (group.go) ──► response, once the group is durable
//	                    │            │ anything unusual
//	                    ▼            ▼
//	             alone, through the SDK
//
// A group handles only the first prepare of a branch, and the decision of a branch that this process has prepared. The
// SDK handles every case from the branch's row, so falling back to it is always safe, even after an unknown outcome.
type Reservations struct {
	sdk     *participant.Participant
	link    *Link
	catalog *Catalog
	engine  Engine
	metrics Metrics

	groups  *groups
	open    openPlans
	ending  blockedKeys // the keys of the decisions that are running outside a group
	stored  sync.Map    // when each version of a definition was last stored
	storing singleflight.Group
}

// NewReservations adds reservations to the link, before participant.New reads it. Call Start with the participant.
func NewReservations(env *agent.Environment, link *Link, catalog *Catalog, engine Engine, metrics Metrics) *Reservations {
	r := &Reservations{link: link, catalog: catalog, engine: engine, metrics: metrics}
	link.Reservations = agentlink.Reservations{End: r.endAlone, Only: env.FinishOnly || catalog.OnlyReserves()}
	return r
}

// Start begins to run groups, until Close.
func (r *Reservations) Start(sdk *participant.Participant) {
	r.sdk = sdk
	if r.catalog != nil {
		r.groups = startGroups(r.link.SDK, r.engine, r.catalog)
	}
}

// Close stops the groups. It must precede the participant's Close, which waits for their calls.
func (r *Reservations) Close() {
	if r != nil && r.groups != nil {
		r.groups.close()
	}
}

// Prepare votes on a branch that reserves. For any other branch it does nothing, and handled is false.
func (r *Reservations) Prepare(ctx context.Context, c *participant.Call) (v participant.Vote, handled bool, err error) {
	if c.Executed > 0 {
		return v, false, nil
	}
	p, unfit := r.catalog.plan(ctx, c.Transaction, c.Operations)
	if p == nil && unfit == nil {
		return v, false, nil
	}
	if !c.OnePhase {
		r.setPolicies(ctx, p)
	}
	steps := p.prepareSteps(c.OnePhase, r.engine.MayDefer())
	c = r.link.SDK.AsReservation(c, p.record(), func(ctx context.Context, tx *sql.Tx) ([]json.RawMessage, error) {
		// Report unfit only here, where the SDK has found that the branch has no earlier vote. An earlier vote would
		// stand even if the file had changed.
		results, err := []Result(nil), unfit
		if irreversible, _ := ctx.Value(irreversibleKey{}).(bool); irreversible {
			err = VoteFor(ErrIrreversible)
		}
		if err == nil {
			err = r.awaitRows(ctx, tx, p.reserveSteps(c.OnePhase))
		}
		if err == nil {
			results, err = r.runPrepare(ctx, tx, p.keyLocks(), steps)
		}
		var encoded []json.RawMessage
		if err == nil {
			encoded, err = p.voteResults(r.catalog.dialect, steps, results)
		}
		r.metrics.CountVote(err, false)
		if err != nil {
			return nil, err
		}
		p.markProven(steps, results)
		return encoded, nil
	})
	var direct *member
	if unfit == nil && r.hasStored(p) {
		direct = &member{call: c, plan: p, Work: Work{Steps: steps}}
	}
	err = r.runDirectly(ctx, direct, func(ctx context.Context) (err error) {
		direct = nil
		v, err = participant.Carry(ctx, r.sdk, c, func(ctx context.Context) (participant.Vote, error) {
			return r.vote(ctx, &member{call: c, plan: p, Work: Work{Steps: steps}}, unfit == nil)
		})
		return err
	})
	if err == nil && direct != nil {
		v = direct.vote
	}
	return v, true, err
}

// vote runs a prepare within participant.Carry.
func (r *Reservations) vote(ctx context.Context, m *member, fits bool) (_ participant.Vote, err error) {
	if err := r.storeDefinitions(ctx, m.plan); err != nil {
		return participant.Vote{}, err
	}
	alone := func(ctx context.Context) (err error) {
		m.vote, err = r.sdk.Prepare(ctx, m.call)
		return err
	}
	if _, repeated := r.open.get(m.call); repeated || !fits {
		err = alone(ctx)
	} else {
		err = r.groups.run(ctx, m, alone)
	}
	// Record only a group's vote. If the SDK has voted, the branch's row may have been written by another instance,
	// with another file.
	if m.done {
		r.noteVote(m)
	}
	return m.vote, err
}

// noteVote records a vote that a group has committed.
func (r *Reservations) noteVote(m *member) {
	r.metrics.CountVote(m.refusal, false)
	if m.refusal == nil {
		m.plan.markProven(m.Steps, m.Results)
	}
	if !m.call.OnePhase {
		r.open.put(m.call, openPlan{plan: m.plan, refused: m.refusal != nil})
	}
}

// restoreInterval is how often a definition in use is stored again, in case the database has been restored without it.
const restoreInterval = 10 * time.Second

// hasStored reports whether storeDefinitions would do nothing.
func (r *Reservations) hasStored(p plan) bool {
	return !slices.ContainsFunc(p, func(in invocation) bool {
		at, known := r.stored.Load(in.definition.version)
		return !known || time.Since(at.(time.Time)) >= restoreInterval
	})
}

func (r *Reservations) storeDefinitions(ctx context.Context, p plan) error {
	for _, in := range p {
		d := in.definition
		if at, known := r.stored.Load(d.version); known && time.Since(at.(time.Time)) < restoreInterval {
			continue
		} else if known && !r.stored.CompareAndSwap(d.version, at, time.Now()) {
			// Another call is already storing the definition again.
			continue
		}
		_, err, _ := r.storing.Do(d.version, func() (any, error) {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), groupTimeout) // other calls wait for it too
			defer cancel()
			return nil, r.link.SDK.StoreDefinition(ctx, d.version, d.encoded)
		})
		if err != nil {
			return err
		}
		r.stored.Store(d.version, time.Now())
	}
	return nil
}

// Decide commits or rolls back any branch. Unless a group ends the branch directly, Decide calls finish within
// participant.Carry. finish must end by calling r.Finish.
func (r *Reservations) Decide(ctx context.Context, c *participant.Call, finish FinishFunc) (participant.Outcome, error) {
	outcome := wantedOutcome(c)
	err := r.runDirectly(ctx, r.decision(c), func(ctx context.Context) (err error) {
		outcome, err = participant.Carry(ctx, r.sdk, c, func(ctx context.Context) (participant.Outcome, error) { return finish(ctx, c) })
		return err
	})
	if err != nil {
		return "", err
	}
	return outcome, nil
}

// FinishFunc is participant.Resource.Finish.
type FinishFunc func(context.Context, *participant.Call) (participant.Outcome, error)

func wantedOutcome(c *participant.Call) participant.Outcome {
	if c.Phase == participant.PhaseRollback {
		return participant.OutcomeRolledBack
	}
	return participant.OutcomeCommitted
}

// Finish is the FinishFunc for Decide.
func (r *Reservations) Finish(ctx context.Context, c *participant.Call) (outcome participant.Outcome, err error) {
	alone := func(ctx context.Context) error {
		return r.catalog.reportingIncidents(ctx, func(ctx context.Context) (err error) {
			outcome, err = r.sdk.Finish(ctx, c)
			return err
		})
	}
	m := r.decision(c)
	if m == nil {
		err = alone(ctx)
		return outcome, err
	}
	outcome = wantedOutcome(c)
	err = r.groups.run(ctx, m, alone)
	// A decision that fails for another cause than a lock stays out of later groups.
	if err == nil || m.blockedOn == nil && !errors.Is(err, errKeyBlocked) {
		r.open.remove(c)
	}
	if err != nil {
		return "", err
	}
	return outcome, nil
}

// decision returns the member for a decision, or nil unless its branch has voted in one of this process's groups.
func (r *Reservations) decision(c *participant.Call) *member {
	open, known := r.open.get(c)
	if !known {
		return nil
	}
	m := &member{call: c, plan: open.plan, wasRefused: open.refused}
	if !open.refused {
		m.Steps = expectUsual(open.plan.endSteps(c.Phase))
	}
	return m
}

// endAlone implements agentlink.Reservations.End. It needs no operations file.
func (r *Reservations) endAlone(ctx context.Context, tx *sql.Tx, decision outcome.Kind, encoded json.RawMessage) error {
	return r.end(ctx, tx, decision, encoded, func(_ int, entry reserved) (*definition, error) {
		return r.loadDefinition(ctx, tx, entry.Version)
	})
}

// defineFunc returns the definition under which one operation of a reservation ends.
type defineFunc func(position int, entry reserved) (*definition, error)

// end runs a decision's statements, which it takes from define.
func (r *Reservations) end(ctx context.Context, tx *sql.Tx, decision outcome.Kind, encoded json.RawMessage, define defineFunc) error {
	phase := participant.Phase(decision)
	var record []reserved
	if err := json.Unmarshal(encoded, &record); err != nil {
		return fmt.Errorf("read the reservation: %w", err)
	}
	p, keys := make(plan, len(record)), []string(nil)
	for i, entry := range record {
		d, err := define(i, entry)
		if err != nil {
			return err
		}
		p[i], keys = invocation{template: &template{definition: d}, args: entry.Args}, append(keys, entry.Keys...)
	}
	turn, err := r.ending.acquire(ctx, keys)
	if err != nil {
		return err
	}
	defer r.ending.unblock(turn)
	if err := r.awaitRows(ctx, tx, p.endSteps(phase)); err != nil {
		return r.failedToEnd(p, phase, err)
	}
	results, err := r.engine.RunAlone(ctx, tx, storedKeyLocks(record), p.endSteps(phase))
	if err != nil {
		return r.failedToEnd(p, phase, err)
	}
	noteUnusual(ctx, results)
	return nil
}

// failedToEnd blames the operation whose confirm or cancel has failed with err, or all operations if no
// statement has caused it. The result names those operations. If the cause is lasting, later branches with
// those operations are rehearsed.
func (r *Reservations) failedToEnd(p plan, phase participant.Phase, err error) error {
	cause := err
	if no, ok := errors.AsType[*voteError](err); ok {
		cause = no.cause
	}
	if errors.Is(cause, ErrKeyLocks) { // the reservation needs no repair
		return err
	}
	if at, ok := errors.AsType[*StatementError](cause); ok {
		p = p[at.Operation : at.Operation+1]
	}
	var names []string
	for _, in := range p {
		if !slices.Contains(names, in.definition.Name) {
			names = append(names, in.definition.Name)
		}
	}
	if showsInRehearsal(err) {
		for _, name := range names {
			r.catalog.distrust(name)
		}
	}
	_, key := p[0].definition.ending(phase)
	return fmt.Errorf("the %s of %s failed: %w", key, strings.Join(names, " and "), err)
}

func (r *Reservations) loadDefinition(ctx context.Context, tx *sql.Tx, version string) (*definition, error) {
	encoded, err := r.link.SDK.Definition(ctx, tx, version)
	if err != nil {
		return nil, err
	}
	d := new(definition)
	if err := json.Unmarshal(encoded, d); err != nil {
		return nil, fmt.Errorf("read the stored statements of version %s: %w", version, err)
	}
	for _, statements := range [][]templateStatement{d.Confirm, d.Cancel} {
		for i := range statements {
			statements[i].readsGeneratedKey = readsGeneratedKey.MatchString(statements[i].SQL)
		}
	}
	return d, nil
}
