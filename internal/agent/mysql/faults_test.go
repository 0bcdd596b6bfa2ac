//go:build integration

package mysql

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// proxy forwards connections, and breaks the one that carries a chosen request.
type proxy struct {
	address   string
	remaining atomic.Int64                  // requests until the cut
	deliver   atomic.Bool                   // the chosen request reaches the server, and only its response is lost
	only      atomic.Pointer[regexp.Regexp] // if set, other requests are not counted
	atCut     atomic.Pointer[func()]
	cuts      atomic.Int64
}

func newProxy(t *testing.T, server string) *proxy {
	t.Helper()
	p := &proxy{}
	p.address = proxytest.Intercept(t, server, p.newFilter).Address
	return p
}

// option connects an agent through the proxy. Without TLS, each request arrives in one read.
func (p *proxy) option(f *fixture) option {
	return withDSN(strings.Replace(f.dsn, f.server.Address, p.address, 1) + "?tls=false")
}

// cutAt chooses the nth request from now. 0 chooses none.
func (p *proxy) cutAt(n int, deliver bool) {
	p.deliver.Store(deliver)
	p.remaining.Store(int64(n))
}

// closeStatement begins COM_STMT_CLOSE, which has no response. The statement's id follows.
var closeStatement = []byte{5, 0, 0, 0, 0x19}

func (p *proxy) newFilter(_ context.Context, server io.Writer) proxytest.Filter {
	cut := func() proxytest.Verdict {
		if f := p.atCut.Load(); f != nil {
			(*f)()
		}
		return proxytest.Cut
	}
	var dropResponse atomic.Bool
	return func(toServer bool, chunk []byte) proxytest.Verdict {
		switch only := p.only.Load(); {
		case !toServer && dropResponse.Load():
			return cut()
		case !toServer, only != nil && !only.Match(chunk), p.remaining.Add(-1) != 0:
			return proxytest.Forward
		}
		p.cuts.Add(1)
		switch {
		case !p.deliver.Load():
			return cut()
		case len(chunk) == len(closeStatement)+4 && bytes.HasPrefix(chunk, closeStatement):
			_, _ = server.Write(chunk)
			return cut()
		}
		dropResponse.Store(true)
		return proxytest.Forward
	}
}

// scenario runs one branch, with the coordinator's retries, and returns how many effects it must have.
type scenario func(a func() *testAgent, id string) int

// retry makes a call until it succeeds, each time on the current agent.
func retry[T any](a func() *testAgent, call func(*testAgent) (T, error)) (result T) {
	a().f.Helper()
	testkit.Eventually(a().f, func() (err error) {
		result, err = call(a())
		return err
	})
	return result
}

func prepareAndFinish(a func() *testAgent, c *participant.Call, phase participant.Phase, mayBeLost bool) int {
	f := a().f
	v := retry(a, func(a *testAgent) (participant.Vote, error) { return a.Prepare(f.Context(), c) })
	switch {
	case v.Vote != "yes" && !mayBeLost:
		f.Fatalf("voted %+v", v)
	case v.Vote != "yes":
		phase = participant.PhaseRollback
	case c.OnePhase:
		return 1
	}
	outcome := retry(a, func(a *testAgent) (participant.Outcome, error) {
		return a.Finish(f.Context(), call(c.Transaction, phase))
	})
	if (outcome == participant.OutcomeCommitted) != (phase == participant.PhaseCommit) || outcome == participant.OutcomeUnknown {
		f.Fatalf("%s ended as %s", phase, outcome)
	}
	if phase == participant.PhaseCommit {
		return 1
	}
	return 0
}

var scenarios = map[string]scenario{
	"commit": func(a func() *testAgent, id string) int {
		return prepareAndFinish(a, prepareCall(id, op(insertEffect(id))), participant.PhaseCommit, false)
	},
	"rollback": func(a func() *testAgent, id string) int {
		return prepareAndFinish(a, prepareCall(id, op(insertEffect(id))), participant.PhaseRollback, false)
	},
	"one phase": func(a func() *testAgent, id string) int {
		c := prepareCall(id, op(insertEffect(id)))
		c.OnePhase = true
		return prepareAndFinish(a, c, participant.PhaseCommit, false)
	},
	"execute": func(a func() *testAgent, id string) int {
		payloads := []string{op(insertEffect(id)), op(insertEffect(id))}
		x := retry(a, func(a *testAgent) (participant.Execution, error) {
			return a.Execute(a.f.Context(), executeCall(id, payloads[0]))
		})
		c := prepareRest(id, 1, payloads...)
		c.Execution = x.ID
		return 2 * prepareAndFinish(a, c, participant.PhaseCommit, true)
	},
}

// atEveryStep runs a scenario with the connection cut at its first request, then at its second, and so on, until
// a run is not cut. Each branch must take effect exactly as its outcome says, and leave nothing behind.
func atEveryStep(f *fixture, p *proxy, deliver bool, run scenario, a func() *testAgent) {
	f.Helper()
	for step := 1; ; step++ {
		a().write(withdraw(1, 0), insertEffect("warm")) // connect first, so that only the branch's requests count
		id, before := newID(), p.cuts.Load()
		p.cutAt(step, deliver)
		effects := run(a, id)
		p.cutAt(0, false)
		a().expectInDoubt(0)
		// The locking read would wait for a branch that is still prepared but not listed.
		f.expect("SELECT count(*) FROM effect WHERE marker = '"+id+"' FOR UPDATE", fmt.Sprint(effects))
		if f.Failed() || p.cuts.Load() == before {
			if f.Failed() || step < 3 {
				f.Fatalf("stopped at step %d (request delivered: %t); log:\n%s", step, deliver, a().logs.String())
			}
			return
		}
	}
}

func TestBranchesSurviveConnectionCutAtEveryStep(t *testing.T) {
	for name, run := range scenarios {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			p := newProxy(t, f.server.Address)
			a := f.open(p.option(f))
			for _, deliver := range []bool{false, true} {
				atEveryStep(f, p, deliver, run, func() *testAgent { return a })
			}
		})
	}
}

// After each cut a new agent takes over, which knows only what the database has stored.
func TestBranchesSurviveAgentRestartAtEveryStep(t *testing.T) {
	for name, run := range scenarios {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			p := newProxy(t, f.server.Address)
			a, seen := f.open(p.option(f)), int64(0)
			atEveryStep(f, p, true, run, func() *testAgent {
				if cuts := p.cuts.Load(); cuts != seen {
					a.Close()
					a, seen = f.open(p.option(f)), cuts
				}
				return a
			})
		})
	}
}

// The server is killed with branches in every state, and the agent is not restarted.
func TestAgentRecoversBranchesAfterServerCrash(t *testing.T) {
	t.Parallel()
	f := fixtureOn(t, mysqltest.Start(t, mysqltest.Options{Binlog: true}))
	a := f.open()
	toCommit, toRollBack, committed, rolledBack, open, refused := newID(), newID(), newID(), newID(), newID(), newID()
	prepare := func(id string) *participant.Call { return prepareCall(id, op(insertEffect(id))) }
	for _, id := range []string{toCommit, toRollBack, committed, rolledBack} {
		a.vote(prepare(id), "yes", "")
	}
	a.commit(committed)
	a.rollback(rolledBack)
	a.execute(executeCall(open, op(insertEffect(open))))
	a.vote(prepareCall(refused, op(withdraw(1, 500))), "no", "")

	f.server.Kill()
	if v, err := a.Prepare(t.Context(), prepare(newID())); err == nil {
		t.Errorf("voted %+v without a server", v)
	}
	if _, err := f.tryOpen(); !unreachable(err) {
		t.Errorf("got %v, want an error that is retried", err)
	}
	f.restart()
	f.exec("UPDATE account SET balance = 1000")
	a.vote(prepare(toCommit), "yes", "")
	a.expectInDoubt(2)
	a.commit(toCommit)
	a.rollback(toRollBack)
	a.commit(committed)
	a.vote(prepare(rolledBack), "no", "rolled back")
	a.vote(prepareRest(open, 1, op(insertEffect(open))), "no", participant.ReasonExecutionLost)
	a.vote(prepareCall(refused, op(withdraw(1, 500))), "no", "")
	a.expectInDoubt(0)
	f.expect("SELECT marker FROM effect ORDER BY marker FOR UPDATE", toCommit+"\n"+committed)

	t.Run("unsafe settings", func(t *testing.T) {
		f := fixtureOn(t, f.server)
		for setting, values := range map[string][2]string{"innodb_flush_log_at_trx_commit": {"2", "1"}, "sync_binlog": {"0", "1"}} {
			f.exec("SET GLOBAL " + setting + " = " + values[0])
			f.rejects(setting)
			f.exec("SET GLOBAL " + setting + " = " + values[1])
		}
	})
	t.Run("read-only server", func(t *testing.T) {
		f := fixtureOn(t, f.server)
		a, c := f.open(), prepare(newID())
		a.write(withdraw(1, 1))
		held := newID()
		a.vote(prepare(held), "yes", "")
		f.exec("SET GLOBAL read_only = 1")
		if o, err := a.Finish(t.Context(), call(held, participant.PhaseCommit)); err == nil {
			t.Errorf("commit: %s", o)
		}
		f.expect("SELECT count(*) FROM effect", "0")
		if _, err := f.tryOpen(); !unreachable(err) {
			t.Errorf("a starting agent does not wait: %v", err)
		}
		if v, err := a.Prepare(t.Context(), c); err == nil {
			t.Errorf("voted %+v", v)
		}
		f.exec("SET GLOBAL read_only = 0")
		a.commit(held)
		a.vote(c, "yes", "")
		a.commit(c.Transaction)
	})
	t.Run("statement too large", func(t *testing.T) {
		f := fixtureOn(t, f.server)
		f.exec("SET GLOBAL max_allowed_packet = 65536")
		a, text := f.open(), strings.Repeat("x", 40_000)
		a.refuses("max_allowed_packet", stmt("SELECT LENGTH(?)", `"\\`+text+`"`)) // sent as hex
		a.refuses("max_allowed_packet", stmt("SELECT LENGTH(?)", `";`+text+text+`"`))

		// The limit applies to each statement, not to the payload.
		insert := stmt("INSERT INTO effect (marker) VALUES (LENGTH(?))", `"`+text+`"`)
		c := prepareCall(newID(), op(insert, insert))
		c.OnePhase = true
		a.vote(c, "yes", "")
		a.vote(c, "yes", "")
		f.expect("SELECT count(*) FROM effect WHERE marker = '40000'", "2")
	})
}

func (f *fixture) restart() {
	f.Helper()
	if err := f.server.Restart(); err != nil {
		f.Fatal(err)
	}
}

// The server is killed right after each request of a branch. That takes many restarts, so a normal run covers
// only XA PREPARE and XA COMMIT.
func TestServerCrashAtEveryStep(t *testing.T) {
	t.Parallel()
	f := fixtureOn(t, mysqltest.Start(t, mysqltest.Options{}))
	p := newProxy(t, f.server.Address)
	var restarting sync.Mutex
	crash := func() {
		restarting.Lock()
		defer restarting.Unlock()
		f.server.Kill()
		if err := f.server.Restart(); err != nil {
			t.Error(err)
		}
	}
	p.atCut.Store(&crash)
	if !*allCrashes {
		p.only.Store(regexp.MustCompile(`XA (PREPARE|COMMIT)`))
	}
	a := f.open(p.option(f))
	for name, run := range scenarios {
		if name != "commit" && !*allCrashes {
			continue
		}
		atEveryStep(f, p, true, func(a func() *testAgent, id string) int {
			effects := run(a, id)
			p.cutAt(0, false)
			restarting.Lock() // a background request may have caused the crash
			defer restarting.Unlock()
			return effects
		}, func() *testAgent { return a })
	}
}

var allCrashes = flag.Bool("all-crashes", false, "kill the server at every step of every kind of branch")
