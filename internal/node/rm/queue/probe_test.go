package queue

import (
	"context"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/core/dispatch"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// trio is a service with the instances a, b and c, whose URLs are their names.
type trio struct {
	*testing.T
	q    *Queue
	end  rm.Endpoint
	sent byte

	mu     sync.Mutex
	faults map[string]fault
	probes int
}

// fault is how an instance behaves. The zero value is healthy.
type fault struct {
	delay         time.Duration
	calls, probes *rm.Result
}

var frozen = fault{delay: time.Hour}

func withTrio(t *testing.T, inside string, test func(*trio)) {
	bubble.Test(t, func(t *testing.T) {
		s := &trio{T: t, faults: map[string]fault{}, end: rm.Endpoint{MaxInFlight: 64, PrepareTimeout: time.Minute}}
		for _, name := range []string{"a", "b", "c"} {
			s.end.Instances = append(s.end.Instances, rm.Instance{Name: name, Endpoint: rm.Endpoint{
				PrepareURL: name, CommitURL: name, RollbackURL: name, StatusURL: name, PrepareTimeout: 3 * time.Second, FinishTimeout: 2 * time.Second,
				Actions: map[string]rm.Action{localcommit.PostgreSQLCheck: {DoURL: name, Timeout: 10 * time.Second}},
			}})
		}
		s.q = newQueue(t, Config{InProcess: func(url string) bool { return url == inside }, Ping: s.ping}, s)
		test(s)
	})
}

func (s *trio) set(instance string, f fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults[instance] = f
}

func (s *trio) receive(instance string, probe bool) fault {
	s.mu.Lock()
	defer s.mu.Unlock()
	if probe {
		s.probes++
	}
	return s.faults[instance]
}

func (s *trio) ping(url string, timeout time.Duration) error {
	if s.receive(url, true).delay < timeout {
		return nil
	}
	time.Sleep(timeout)
	return os.ErrDeadlineExceeded
}

func (s *trio) Send(a *Attempt, c *rm.Call, e *rm.Endpoint) (rm.Result, bool) {
	f := s.receive(e.URL(c), c.IsProbe())
	ctx, cancel := a.Context(context.Background())
	defer cancel()
	select {
	case <-time.After(f.delay):
	case <-ctx.Done():
		if a.AbandonReason() != "" {
			return rm.Result{Reason: "abandoned"}, true
		}
		return rm.TimedOut(c.Phase, a.Timeout()), true
	}
	switch {
	case c.IsProbe() && f.probes != nil:
		return *f.probes, true
	case !c.IsProbe() && f.calls != nil:
		return *f.calls, true
	}
	return well(c), true
}

func (*trio) Close() {}

// start sends a call, for a new transaction unless it names one.
func (s *trio) start(c rm.Call) <-chan rm.Result {
	s.sent++
	c.Service = "bank"
	if c.Txn.IsZero() {
		c.Txn = txnid.New(1, [10]byte{9: s.sent})
	}
	done := make(chan rm.Result, 1)
	s.q.Call(&c, s.end, func(r rm.Result) { done <- r })
	return done
}

func (s *trio) probe(instance string) <-chan rm.Result {
	return s.start(*rm.Probe(instance, s.end.Instances[0].StatusURL != ""))
}

func (s *trio) prepareAt(instance string) {
	<-s.start(rm.Call{Phase: rm.Prepare, Request: dispatch.Request{Instance: instance}})
}

// orders sends one prepare a second, and counts them by instance.
func (s *trio) orders(n int) map[string]int {
	counts := map[string]int{}
	for range n {
		counts[(<-s.start(rm.Call{Phase: rm.Prepare})).Instance]++
		time.Sleep(time.Second)
	}
	return counts
}

func (s *trio) expectFailing(when string, want bool) {
	s.Helper()
	if failures := s.q.Failures("bank"); len(failures) > 0 != want {
		s.Errorf("%s: failures = %+v", when, failures)
	}
}

func TestProbesShowTheHealthOfAnIdleInstance(t *testing.T) {
	denied := rm.Denied("status 401")
	for name, c := range map[string]struct {
		fault   fault
		failing bool
	}{
		"locked out": {fault{probes: &outage}, true},
		"dead":       {fault{probes: &unreachable}, true},
		"wrong key":  {fault{probes: &denied}, true},
		"frozen":     {frozen, true},
		"slow":       {fault{delay: 5 * time.Second}, false},
		"busy":       {fault{probes: &rm.Result{Reason: "status 503", Responded: true}}, false},
		"no route":   {fault{probes: &rm.Result{Reason: "status 404", Responded: true}}, false},
		"hangs up":   {fault{probes: &rm.Result{Reason: "the connection was closed"}}, false},
	} {
		withTrio(t, "a", func(s *trio) {
			s.set("b", c.fault)
			<-s.probe("b")
			s.expectFailing(name+", once", false)
			for range 3 {
				<-s.probe("b")
				s.expectFailing(name, c.failing)
			}
			if f := s.q.Failures("bank")["b"]; f.Confirmed != c.failing {
				s.Errorf("%s: failure = %+v", name, f)
			}
			s.set("b", fault{})
			<-s.probe("b")
			s.expectFailing(name+", repaired", false)
		})
	}
}

func TestProbesClearAFailureOnlyOnceCallsStopFailing(t *testing.T) {
	withTrio(t, "", func(s *trio) {
		s.set("b", fault{calls: &outage})
		for range 3 {
			s.prepareAt("b")
			<-s.probe("b")
			s.expectFailing("between failed calls", true)
		}
		<-s.probe("b")
		s.expectFailing("after the calls", false)
	})
}

func TestStandbyOfABrokerStaysReportedWhileCallsSucceed(t *testing.T) {
	withTrio(t, "", func(s *trio) {
		s.end.Exclusive = true
		for i := range s.end.Instances {
			in := &s.end.Instances[i]
			in.CommitURL, in.StatusURL, in.InDoubtURL = "", "", in.Name
		}
		s.set("b", fault{probes: &outage})
		<-s.probe("b")
		s.orders(20)
		s.expectFailing("locked out", true)
		s.set("b", fault{})
		<-s.probe("b")
		s.expectFailing("repaired", false)
	})
}

func TestFormerLeaderReportsNoProbesButStillAvoidsAHang(t *testing.T) {
	withTrio(t, "", func(s *trio) {
		s.set("b", frozen)
		<-s.probe("b")
		<-s.probe("b")
		s.q.ForgetProbes()
		s.expectFailing("after the handover", false)
		if got := s.orders(6); got["b"] > 0 {
			s.Errorf("orders went to %v", got)
		}
	})
}

func TestNoOrderProbesAnInstanceThatHangs(t *testing.T) {
	for name, setUp := range map[string]func(*trio){
		"a call times out":  func(s *trio) { s.prepareAt("a") },
		"a probe times out": func(s *trio) { <-s.probe("a") },
		"a call is abandoned": func(s *trio) {
			id := txnid.Floor(2)
			prepared := s.start(rm.Call{Phase: rm.Prepare, Txn: id, Request: dispatch.Request{Instance: "a"}})
			synctest.Wait()
			<-s.start(rm.Call{Phase: rm.Rollback, Txn: id, Request: dispatch.Request{Instance: "b"}})
			<-prepared
		},
		"no status URL": func(s *trio) { s.end.Instances[0].StatusURL = ""; s.prepareAt("a") },
		"exclusive":     func(s *trio) { s.end.Exclusive = true; s.prepareAt("a") },
	} {
		withTrio(t, "", func(s *trio) {
			s.set("a", frozen)
			setUp(s)
			if got := s.orders(100); got["a"] > 0 {
				s.Errorf("%s: orders went to %v", name, got)
			}
			s.set("a", fault{})
			if got := s.orders(25); got["a"] == 0 {
				s.Errorf("%s: after the hang, orders went to %v", name, got)
			}
			s.expectFailing(name, false)
			synctest.Wait()
			if s.probes > 10 {
				s.Errorf("%s: %d probes", name, s.probes)
			}
		})
	}
}

func TestInstanceThatHangsIsTheLastResort(t *testing.T) {
	withTrio(t, "", func(s *trio) {
		s.set("a", frozen)
		<-s.probe("a")
		for _, others := range []fault{{calls: &unavailable}, {calls: &rm.Result{TimedOut: true}, delay: time.Second}} {
			s.set("b", others)
			s.set("c", others)
			for failures := range uint32(6) {
				if r := <-s.start(rm.Call{Phase: rm.Prepare, Request: dispatch.Request{Failures: failures}}); r.Instance == "a" {
					s.Errorf("attempt %d went to a, although the others only have a locked row", failures)
				}
			}
		}
		s.set("b", fault{calls: &unreachable})
		s.set("c", fault{calls: &unreachable})
		if got := s.orders(1); got["a"] != 1 {
			s.Errorf("the order went to %v, although only a accepts connections", got)
		}
	})
}

func TestProbeOfAnInstanceThatHangsTakesNoSlot(t *testing.T) {
	withTrio(t, "", func(s *trio) {
		s.end.MaxInFlight = 1
		s.set("a", frozen)
		<-s.probe("a")
		probed := s.probe("a")
		s.orders(3)
		if len(probed) > 0 {
			s.Error("the orders waited for the probe")
		}
	})
}

func TestNodePrefersTheAgentInsideIt(t *testing.T) {
	for _, zone := range []string{"", "home"} {
		withTrio(t, "b", func(s *trio) {
			s.q.cfg.Zone = zone
			for i := range s.end.Instances {
				s.end.Instances[i].Zone = zone
			}
			if got := s.orders(12); got["b"] != 12 {
				s.Errorf("zone %q: orders went to %v", zone, got)
			}
			s.set("b", frozen)
			if got := s.orders(12); got["b"] != 1 {
				s.Errorf("zone %q: while b hangs, orders went to %v", zone, got)
			}
		})
	}
}

func TestFarInstanceRecoversWithoutProbes(t *testing.T) {
	withTrio(t, "a", func(s *trio) {
		s.set("b", fault{calls: &outage})
		s.prepareAt("b")
		s.set("b", fault{})
		if got := s.orders(12); got["a"] != 11 {
			s.Errorf("orders went to %v", got)
		}
		s.expectFailing("after the outage", false)
	})
}

func TestChecksPassOverAnInstanceWithALateOne(t *testing.T) {
	for _, inside := range []string{"", "a"} {
		withTrio(t, inside, func(s *trio) {
			s.set("a", frozen)
			s.start(rm.Call{Phase: rm.Do, Request: dispatch.Request{Action: localcommit.PostgreSQLCheck, Instance: "a"}})
			for range 6 {
				time.Sleep(time.Second)
				if r := <-s.start(rm.Call{Phase: rm.Do, Request: dispatch.Request{Action: localcommit.PostgreSQLCheck}}); r.Instance == "a" {
					s.Fatalf("inside %q: a got another check", inside)
				}
			}
		})
	}
}
