// Package lostcommits finds the commits that a service's database has lost in a failover or a restore.
//
// Every committed branch at or above a database's own watermark has a record there, and a database that has gone back
// in time has an old watermark too. The log names the one run of the server on which the service may raise it:
//
//	         another run, or several            compared twice, settleTime apart
//	run A ───────────────────────────► no run ──────────────────────────────────► run B
//
// Calls carry that name, so the evidence is safe even before the coordinator has noticed the change.
//
// When the leader of shard 0 sees a new run, or several runs at once, it takes these steps:
//
//  1. It records that no run is verified.
//  2. It waits until a single run remains, and compares the history with the service's records.
//  3. It compares again after settleTime, to cover late acknowledgements from the old server.
//  4. It records the new run as verified. If commits are lost, this step waits until an operator has resolved them, or
//     until RecoveryTime has passed.
//
// Start with Verifier.check, which checks one service, and then read compare.go. A check probes every instance, which
// also shows the instance's health to package queue.
package lostcommits

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

// Coordinator is the verifier's interface to the cluster.
type Coordinator interface {
	// Services returns the registered services, or none unless this node is the one in charge.
	Services() []*txn.Service
	// Service returns the latest state of one of them, or nil.
	Service(name string) *txn.Service
	Shards() uint32
	// LabelShards returns the number of shards that services see, and keep watermarks for. It is 1 in a grown cluster.
	LabelShards() uint32
	SearchAt(ctx context.Context, shard uint32, q wire.SearchQuery) (wire.SearchPart, error)
	HorizonAt(ctx context.Context, shard uint32) (Horizon, error)
	// Call fills in the cluster, its LabelShards and the identity, and calls a service. An indefinite result is an error.
	Call(ctx context.Context, c *rm.Call) (rm.Result, error)
	// Record returns once the result is in the log.
	Record(ctx context.Context, c *txn.Compared) error
	// InQuestion returns the services of the transactions in the recovery list. Its calls must not overlap.
	InQuestion(ctx context.Context) (services map[string]bool, complete bool)
}

// Horizon is what a shard's leader tells services.
type Horizon struct {
	Term        uint64 `json:"term"`
	WatermarkMs uint64 `json:"watermark_ms"` // no forgotten_below has covered a later id
}

const (
	// settleTime is how long a new run is watched. Acknowledgements from the old server may still arrive meanwhile.
	settleTime   = 15 * time.Second
	idsPerRecord = 10_000
)

var errSplit = errors.New("the service's instances use different database servers: stop those on the wrong one")

// progress is what the checks of one service remember. A new leader starts without it.
type progress struct {
	comparison wire.Comparison
	run        string    // of the latest comparison
	runSince   time.Time // when the first comparison of that run began
	final      bool      // that run needs no further comparison

	nextSearch time.Time // for the marks that a restored backup lacks

	servers    [][]string // see wire.DatabaseProblem
	splitSince time.Time
	splitFor   time.Duration // as of the latest check

	joint jointWatch
}

// server is one run of a database server.
type server struct {
	evidence.Report          // empty if the service reports none
	instances       []string // that use it
	mixed           bool     // an instance that reports no run raises the watermark on any run
}

// check compares a service's commits if its server has changed, or on request.
func (v *Verifier) check(ctx context.Context, service *txn.Service, p *progress, requested, suspected bool) error {
	servers, err := v.probe(ctx, service)
	p.noteServers(servers)
	if err != nil {
		return err
	}
	if len(servers) > 1 { // it is not known yet which one will remain
		p.run = ""
		return cmp.Or(v.setRun(ctx, service, txn.NoRun, ""), errSplit)
	}
	on, stored := servers[0], &service.Verification
	v.watchJoint(ctx, service, &on, &p.joint)
	moved := on.Run != "" && stored.Run != "" && on.Run != stored.Run
	paused := stored.Run == pausedRun(on.Run)
	repeated := on.Run == p.run
	settled := !moved || repeated && time.Since(p.runSince) >= settleTime
	switch {
	case requested, suspected:
	case on.Run == "": // it was downgraded
		return v.setRun(ctx, service, "", "")
	case on.Run == stored.Run, repeated && !settled, repeated && p.final && v.holdsWatermark(service):
		return nil
	case paused && !repeated: // a new leader waits for settleTime, because its sweep has yet to find the orphans
		p.run, p.runSince = on.Run, time.Now()
		return nil
	case paused:
		p.final = true
		return v.setRunUnlessKept(ctx, service, on.Run, stored.Caveat)
	}
	run := stored.Run
	if moved && !paused { // first, so that a return to the verified run is compared too
		run = txn.NoRun
		if err := v.setRun(ctx, service, run, ""); err != nil {
			return err
		}
	}
	began := time.Now()
	c := &comparison{coordinator: v.coordinator, service: service, server: on, guarded: moved && !on.mixed}
	c.withHazards, c.jointWarning = requested || !paused, p.joint.recentWarning()
	if err := v.compare(ctx, c); err != nil {
		return err
	}
	final := settled && !c.refilling
	if final {
		run = on.Run
	}
	if err := v.record(ctx, c, run); err != nil {
		return err
	}
	if !repeated {
		p.run, p.runSince = on.Run, began
	}
	p.final = final
	p.comparison = wire.Comparison{At: time.Now(), Compared: c.compared, Prepared: c.prepared, Unverified: c.unverified()}
	if c.unchecked > 0 {
		const format = "%d of the listed commits are too old to compare again. If you have switched servers since, check their data."
		p.comparison.Unverified = append(p.comparison.Unverified, fmt.Sprintf(format, c.unchecked))
	}
	if len(c.aborted) > 0 {
		v.log.Error("transactions with decided_by have aborted although their local transactions committed: "+
			"an agent may have used a copy of the database",
			"service", service.Name, "transactions", len(c.aborted))
	}
	if len(c.lost) > 0 {
		v.log.Error("a service's database has lost commits: see assent service verify", "service", service.Name, "commits", len(c.lost))
	} else if moved && !paused {
		v.log.Info("compared a service's commits after its database server changed", "service", service.Name,
			"commits", c.compared, "unverified", p.comparison.Unverified)
	}
	if c.refilling {
		return errors.New("the history has a gap that is still being refilled")
	}
	return nil
}

func (p *progress) noteServers(servers []server) {
	p.servers = nil
	if len(servers) < 2 {
		p.splitSince, p.splitFor = time.Time{}, 0
		return
	}
	p.splitSince = cmp.Or(p.splitSince, time.Now())
	p.splitFor = time.Since(p.splitSince)
	for _, s := range servers {
		p.servers = append(p.servers, s.instances)
	}
}

// probe returns the servers of the instances that respond, or one without a run if the service reports none.
func (v *Verifier) probe(ctx context.Context, service *txn.Service) ([]server, error) {
	names := instancesWithStatus(service)
	reports, errs := make([]evidence.Report, len(names)), make([]error, len(names))
	var calls sync.WaitGroup
	for i, name := range names {
		calls.Go(func() {
			reports[i], errs[i] = readEvidence(ctx, v.coordinator, service, []string{name}, evidence.Request{})
		})
	}
	calls.Wait()
	byRun := map[string]server{}
	mixed := false
	for i, r := range reports {
		mixed = mixed || r.Run == "" && errs[i] == nil
	}
	for i, r := range reports {
		if r.Run != "" {
			byRun[r.Run] = server{r, append(byRun[r.Run].instances, names[i]), mixed}
		}
	}
	if len(byRun) > 0 {
		return slices.SortedFunc(maps.Values(byRun), func(a, b server) int { return slices.Compare(a.instances, b.instances) }), nil
	}
	// If the service has reported a run before, the instance that failed may be the one that does.
	if err := cmp.Or(errs...); err != nil && (service.Verification.Run != "" || !slices.Contains(errs, nil)) {
		return nil, err
	}
	return []server{{}}, nil
}

// readEvidence calls one of the instances. The report is empty if that responds with an ordinary status.
func readEvidence(
	ctx context.Context, c Coordinator, service *txn.Service, instances []string, q evidence.Request,
) (evidence.Report, error) {
	result, err := c.Call(ctx, &rm.Call{
		Phase: rm.Status, Only: instances, Verify: &q,
		Txn: txnid.Floor(1), Branch: 1, // no transaction has this id
		Request: dispatch.Request{Service: service.Name, Generation: service.Generation, Attempt: 1},
	})
	r := result.Evidence
	switch {
	case err != nil || r == nil:
		return evidence.Report{}, err
	case r.Run == "" || r.Run == txn.NoRun || len(r.Run) > evidence.MaxRunBytes:
		return evidence.Report{}, errors.New("the service reports an invalid run")
	case len(r.Outcomes) != len(q.Branches):
		return evidence.Report{}, errors.New("the service does not report one outcome for each branch")
	}
	return *r, nil
}

// setRun records the verified run if it has changed.
func (v *Verifier) setRun(ctx context.Context, service *txn.Service, run, caveat string) error {
	if latest := v.coordinator.Service(service.Name); latest != nil && latest.Verification.Run == run {
		return nil
	}
	return v.coordinator.Record(ctx, &txn.Compared{Service: service.Name, Generation: service.Generation, Run: run, Caveat: caveat})
}

// record writes the run last, because that lets the service delete the evidence.
func (v *Verifier) record(ctx context.Context, c *comparison, run string) error {
	caveat := strings.Join(c.unverified(), "\n")
	var parts []txn.Compared
	for ids := range slices.Chunk(c.found, idsPerRecord) {
		parts = append(parts, txn.Compared{Found: ids})
	}
	for ids := range slices.Chunk(c.lost, idsPerRecord) {
		parts = append(parts, txn.Compared{Lost: ids, Caveat: caveat, Unguarded: !c.guarded})
	}
	for ids := range slices.Chunk(c.aborted, idsPerRecord) {
		parts = append(parts, txn.Compared{Lost: ids, Caveat: caveat, Aborted: true})
	}
	for _, part := range parts {
		part.Service, part.Generation = c.service.Name, c.service.Generation
		if c.server.Run != "" {
			part.Run = txn.NoRun
		}
		if err := v.coordinator.Record(ctx, &part); err != nil {
			return err
		}
	}
	if c.service.Verification.Run == "" {
		caveat = "" // the server is not known to have changed
	}
	return v.setRunUnlessKept(ctx, c.service, run, caveat)
}

func (v *Verifier) setRunUnlessKept(ctx context.Context, service *txn.Service, run, caveat string) error {
	v.keepEvidence(ctx)
	if latest := v.coordinator.Service(service.Name); latest != nil && run != "" && v.holdsWatermark(latest) {
		if stored := &latest.Verification; len(stored.Lost) > len(stored.Aborted) {
			run = txn.NoRun // any other run would make the list Unguarded
		} else if !StopsCleanup(run) {
			run = pausedRun(run)
		}
	}
	return v.setRun(ctx, service, run, caveat)
}
