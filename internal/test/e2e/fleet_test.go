//go:build deep

package e2e

// A fleet is thousands of busy services behind three nodes. These tests log the figures of the section "Thousands of
// services" in docs/reference/performance.md. They assert the audit, and that every transaction among healthy services commits.

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/certtest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var (
	fleetRate  = flag.Float64("fleet.rate", 200, "transactions a second in the TestFleet tests")
	fleetPhase = flag.Duration("fleet.phase", 12*time.Second, "how long each phase of the TestFleet tests lasts")
)

const (
	// maxFleetHosts keeps the test's listeners and connections within fleetOpenFiles. Further services share the hosts.
	maxFleetHosts  = 5000
	fleetOpenFiles = 16 << 10

	// doomedTimeout is the timeout of a transaction with a failing service. It is short, so that the run has aborts.
	doomedTimeout = 5 * time.Second
	churnInterval = 200 * time.Millisecond
)

// fleetAmounts are what a transaction books at its three services. They add up to zero, and the audit needs them to differ.
var fleetAmounts = [...]int{-3, 1, 2}

// TestFleetCost spreads the same load over more and more services, and logs what the nodes spend on it.
func TestFleetCost(t *testing.T) {
	for _, services := range []int{20, 3000, 10_000} {
		t.Run(fmt.Sprint("services=", services), func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), *fleetPhase+10*time.Minute)
			defer cancel()
			f := startFleet(ctx, t, services, false)
			f.warmUp(ctx)
			f.phase(ctx, "healthy", *fleetPhase)
			f.finish(ctx)
		})
	}
}

// TestFleetFailover makes some of 3,000 services fail, adds and removes others, and then kills the leader. It logs the
// latency of the transactions that use only healthy services.
func TestFleetFailover(t *testing.T) {
	for _, scheme := range []string{"http", "https"} {
		t.Run(scheme, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 4**fleetPhase+10*time.Minute)
			defer cancel()
			f := startFleet(ctx, t, 3000, scheme == "https")
			f.warmUp(ctx)
			f.phase(ctx, "healthy", *fleetPhase)

			f.setFailing(true)
			churn, churning := f.newLoad(ctx)
			churn.all.Go(func() { f.churn(ctx, churning.Done()) })
			f.phase(ctx, "faults", *fleetPhase)

			leader, err := f.AwaitLeader(ctx, 0, nil)
			if err != nil {
				t.Fatal(err)
			}
			leader.Kill()
			f.phase(ctx, "failover", *fleetPhase)
			f.phase(ctx, "afterwards", *fleetPhase)

			churn.stop()
			f.setFailing(false)
			if err := leader.Start(ctx); err != nil {
				t.Fatal(err)
			}
			f.finish(ctx)
			if f.bank.aborted.Load() == 0 {
				t.Error("no transaction aborted, so the faults had no effect")
			}
		})
	}
}

type fleet struct {
	*cluster
	ca       *certtest.Authority // nil if the services use plain HTTP
	admin    *http.Client
	accepted atomic.Int64   // connections, by all hosts
	clients  sync.WaitGroup // one for each transaction or removal in flight
	hosts    []*fleetHost
	services []*fleetService // all that were ever added
	phases   []*fleetPhaseResult

	mu     sync.Mutex
	active []*fleetService // those that new transactions choose from
}

type fleetPhaseResult struct {
	name         string
	transactions []*fleetTransaction
	cpu          time.Duration // of all nodes
	memoryMiB    int           // resident in the largest node, at the end
	connections  int64         // that the services accepted
}

type fleetTransaction struct {
	id       string
	services []*fleetService
	doomed   bool // one of its services was failing when it was submitted
	overhead time.Duration
	err      error
}

// healthy reports whether none of the transaction's services fails or is removed at any time in the run.
func (x *fleetTransaction) healthy() bool {
	return !slices.ContainsFunc(x.services, func(s *fleetService) bool { return s.fault != faultNone || s.removed.Load() })
}

// startFleet starts three nodes of the production build, and registers the services.
func startFleet(ctx context.Context, t *testing.T, services int, https bool) *fleet {
	t.Helper()
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil || files.Cur < fleetOpenFiles {
		t.Fatalf("the limit on open files is %d (%v): raise it with `ulimit -n %d`", files.Cur, err, fleetOpenFiles)
	}
	f := &fleet{}
	t.Cleanup(func() { // runs after the nodes are killed, so that no node calls a port that another test has taken
		for _, h := range f.hosts {
			h.close()
		}
	})
	var flags []string
	if https {
		f.ca = certtest.NewAuthority("fleet")
		file := filepath.Join(t.TempDir(), "ca.pem")
		if err := os.WriteFile(file, f.ca.Cert, 0o600); err != nil {
			t.Fatal(err)
		}
		flags = []string{"--participant-ca", file}
	}
	f.cluster = clusterOf(t, serveproc.NewPlainCluster, 1, flags...)
	for _, n := range f.Nodes {
		n.Use(must(t, released))
	}
	if err := f.Start(ctx); err != nil { // without hashChecks, whose cost grows with the registry
		t.Fatal(err)
	}
	f.connect()
	f.admin = &http.Client{Transport: f.transport("")}
	t.Cleanup(f.clients.Wait)

	for i := range services {
		fault := faultNone
		if kind := fleetFault(i % 100); services >= 100 && kind <= faultFlaps { // one service in a hundred has each fault
			fault = kind
		}
		s, err := f.newService(fault)
		if err != nil {
			t.Fatal(err)
		}
		f.active = append(f.active, s)
	}
	const registrars = 20
	var registering sync.WaitGroup
	for part := range slices.Chunk(f.services, max(services/registrars, 1)) {
		registering.Go(func() {
			for _, s := range part {
				if err := f.register(ctx, s); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	if registering.Wait(); t.Failed() {
		t.FailNow()
	}
	return f
}

// newService starts a service that takes 5 to 100 ms for each call.
func (f *fleet) newService(fault fleetFault) (*fleetService, error) {
	n := len(f.services)
	s := &fleetService{
		t: f.t, service: fmt.Sprintf("service-%05d", n), fault: fault, branches: map[string]fleetBranch{},
		delay: time.Duration(5+n*37%96) * time.Millisecond, // 37 is coprime to 96, so even 20 services span the range
	}
	if n < maxFleetHosts {
		h := &fleetHost{address: "127.0.0.1:0", accepted: &f.accepted}
		if fault == faultDown {
			h.address = porttest.Address(f.t)
		}
		if f.ca != nil {
			h.tls = &tls.Config{Certificates: []tls.Certificate{f.ca.Issue(s.service, "127.0.0.1").TLS}}
		}
		if err := h.listen(); err != nil {
			return nil, err
		}
		f.hosts = append(f.hosts, h)
	}
	s.host = f.hosts[n%maxFleetHosts]
	s.host.services.Store(s.service, s)
	f.services = append(f.services, s)
	return s, nil
}

func (f *fleet) register(ctx context.Context, s *fleetService) error {
	spec := fmt.Sprintf(`{"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"}}`, s.host.url(s.service))
	return f.changeRegistry(ctx, http.MethodPut, s, spec)
}

// changeRegistry tries one node after another, since one may be dead and the others may have no leader.
func (f *fleet) changeRegistry(ctx context.Context, method string, s *fleetService, body string) error {
	for attempt := 0; ; attempt++ {
		req, err := http.NewRequestWithContext(ctx, method, f.Nodes[attempt%len(f.Nodes)].URL+"/v1/services/"+s.service, strings.NewReader(body))
		if err != nil {
			return err
		}
		req.Header.Set("Content-Type", "application/json")
		resp, err := f.admin.Do(req)
		if err == nil {
			text, _ := io.ReadAll(resp.Body) // only for the error
			_ = resp.Body.Close()
			if resp.StatusCode < 300 || resp.StatusCode == http.StatusNotFound && method == http.MethodDelete && attempt > 0 {
				return nil
			}
			err = fmt.Errorf("%s %s: status %d, %s", method, s.service, resp.StatusCode, text)
			if resp.StatusCode < 500 && resp.StatusCode != http.StatusTooManyRequests {
				return err
			}
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return err
		}
	}
}

// setFailing turns every service's fault on or off. It must not run beside churn.
func (f *fleet) setFailing(on bool) {
	for _, s := range f.services {
		s.failing.Store(on && s.fault != faultNone)
		switch {
		case s.fault != faultDown:
		case on:
			s.host.close()
		default:
			if err := s.host.listen(); err != nil {
				f.t.Fatal(err)
			}
		}
	}
}

// churn replaces a healthy service with a new one at each interval, until stop is closed or all have been replaced.
func (f *fleet) churn(ctx context.Context, stop <-chan struct{}) {
	pace := time.NewTicker(churnInterval)
	defer pace.Stop()
	for i, old := range slices.Clone(f.services) {
		if old.fault != faultNone {
			continue
		}
		select {
		case <-pace.C:
		case <-stop:
			return
		}
		added, err := f.newService(faultNone)
		if err == nil {
			err = f.register(ctx, added)
		}
		if err != nil {
			f.t.Error(err)
			return
		}
		f.mu.Lock()
		f.active[i] = added
		f.mu.Unlock()
		old.removed.Store(true)
		f.clients.Go(func() { // the response waits for the drain, which a transaction with a failing service can delay
			if err := f.changeRegistry(ctx, http.MethodDelete, old, ""); err != nil {
				f.t.Error(err)
			}
		})
	}
}

// warmUp calls every service, so that the leader has a connection to each host.
func (f *fleet) warmUp(ctx context.Context) {
	const workers = 32
	var next atomic.Int64
	var all sync.WaitGroup
	for range workers {
		all.Go(func() {
			for int(next.Load()) < len(f.services) {
				x := &fleetTransaction{id: assent.NewID()}
				end := int(next.Add(int64(len(fleetAmounts))))
				for i := end - len(fleetAmounts); i < end; i++ {
					x.services = append(x.services, f.services[i%len(f.services)])
				}
				if f.submit(ctx, x); x.err != nil {
					f.t.Errorf("warm-up: %v", x.err)
					return
				}
			}
		})
	}
	all.Wait()
}

// phase submits transactions at random times for the given duration, without waiting for their responses.
func (f *fleet) phase(ctx context.Context, name string, duration time.Duration) {
	p := &fleetPhaseResult{name: name}
	cpuBefore, _ := f.nodeUsage()
	acceptedBefore := f.accepted.Load()
	start := time.Now()
	for due := start; due.Sub(start) < duration; due = due.Add(time.Duration(rand.ExpFloat64() / *fleetRate * float64(time.Second))) {
		time.Sleep(time.Until(due))
		x := f.draw()
		p.transactions = append(p.transactions, x)
		f.clients.Go(func() {
			f.submit(ctx, x)
			slowest := slices.MaxFunc(x.services, func(a, b *fleetService) int { return int(a.delay - b.delay) })
			x.overhead = time.Since(due) - slowest.delay // from when it was due, so that a stall of the test hides nothing
		})
	}
	p.cpu, p.memoryMiB = f.nodeUsage()
	p.cpu -= cpuBefore
	p.connections = f.accepted.Load() - acceptedBefore
	f.phases = append(f.phases, p)
}

// draw returns a transaction among random services.
func (f *fleet) draw() *fleetTransaction {
	x := &fleetTransaction{id: assent.NewID()}
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(x.services) < len(fleetAmounts) {
		if s := f.active[rand.IntN(len(f.active))]; !slices.Contains(x.services, s) {
			x.services, x.doomed = append(x.services, s), x.doomed || s.failing.Load()
		}
	}
	return x
}

// submit waits for the decision, and records it for the audit.
func (f *fleet) submit(ctx context.Context, x *fleetTransaction) {
	submission := assent.Submission{ID: x.id, Timeout: coveredTimeout, Decided: true}
	if x.doomed {
		submission.Timeout = doomedTimeout
	}
	var legs []leg
	for i, s := range x.services {
		legs = append(legs, leg{place: s.service, amount: fleetAmounts[i]})
		submission.Operations = append(submission.Operations,
			assent.Operation{Service: s.service, Payload: s.payload(x.id, legs[i]), Locks: []assent.Lock{assent.Exclusive(x.id)}})
	}
	f.bank.mu.Lock()
	f.bank.legs[x.id] = legs
	f.bank.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_, x.err = f.client.Submit(ctx, submission)
	if aborted, ok := errors.AsType[*assent.AbortedError](x.err); ok {
		f.bank.tell(x.id, "aborted", aborted.Reason)
	} else if rejected, ok := errors.AsType[*assent.Error](x.err); ok {
		f.bank.tell(x.id, "aborted", rejected.Reason)
	} else if x.err == nil {
		f.bank.tell(x.id, "committed", "")
	}
}

// nodeUsage returns the CPU time of all running nodes, and the resident memory of the largest; see proc(5).
func (f *fleet) nodeUsage() (cpu time.Duration, memoryMiB int) {
	const (
		userField, systemField, residentField = 13, 14, 23
		tick                                  = 10 * time.Millisecond
	)
	for _, n := range f.Nodes {
		if !n.Running() {
			continue
		}
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.Pid()))
		if err != nil {
			f.t.Fatal(err)
		}
		fields := strings.Fields(string(text))
		number := func(field int) int {
			v, err := strconv.Atoi(fields[field])
			if err != nil {
				f.t.Fatal(err)
			}
			return v
		}
		cpu += time.Duration(number(userField)+number(systemField)) * tick
		memoryMiB = max(memoryMiB, number(residentField)*os.Getpagesize()>>20)
	}
	return cpu, memoryMiB
}

// finish waits for every transaction to end, reports each phase, and audits the services.
func (f *fleet) finish(ctx context.Context) {
	f.clients.Wait()
	for _, p := range f.phases {
		f.report(p)
	}
	if !f.quiet(ctx) {
		return
	}
	for _, s := range f.services {
		f.bank.places = append(f.bank.places, s)
		if s.removed.Load() {
			f.awaitRemoval(ctx, s)
		}
	}
	f.bank.audit(ctx, f.t)
}

func (f *fleet) awaitRemoval(ctx context.Context, s *fleetService) {
	for { // request fails the test once ctx has ended
		if status, _ := testkit.Send(ctx, f.t, http.MethodGet, f.Nodes[0].URL+"/v1/services/"+s.service, ""); status == http.StatusNotFound {
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// report logs a phase's figures. It fails the test unless every transaction among healthy services has committed.
func (f *fleet) report(p *fleetPhaseResult) {
	var overheads []time.Duration
	var failures []error
	for _, x := range p.transactions {
		switch {
		case !x.healthy():
		case x.err != nil:
			failures = append(failures, fmt.Errorf("%s: %w", x.id, x.err))
		default:
			overheads = append(overheads, x.overhead)
		}
	}
	if len(failures) > 0 || len(overheads) == 0 {
		f.t.Errorf("%s: among healthy services, %d transactions committed and %d did not: %v",
			p.name, len(overheads), len(failures), failures[:min(len(failures), 3)])
		return
	}
	slices.Sort(overheads)
	percentile := func(q int) time.Duration { return overheads[(len(overheads)-1)*q/100].Round(100 * time.Microsecond) }
	f.t.Logf("%s: %d transactions, %d healthy; overhead p50 %v, p99 %v, max %v; nodes' CPU time for each %v; %d MiB; %d new connections",
		p.name, len(p.transactions), len(overheads), percentile(50), percentile(99), percentile(100),
		(p.cpu / time.Duration(len(p.transactions))).Round(time.Microsecond), p.memoryMiB, p.connections)
}
