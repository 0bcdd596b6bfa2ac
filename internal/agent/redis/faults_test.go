//go:build integration

package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

const transfer = `{"op":"add","key":"from","by":-1},{"op":"add","key":"to","by":1}`

// deliver makes the call of a phase, and returns the vote or outcome.
func (f *fixture) deliver(ctx context.Context, c *participant.Call, phase participant.Phase) (string, error) {
	if phase == participant.PhasePrepare {
		v, err := f.db.Prepare(ctx, c)
		return v.Vote, err
	}
	o, err := f.db.Finish(ctx, inPhase(c, phase))
	return string(o), err
}

// Every step is interrupted in two ways: before the server has received the request, and after the server has run it.
// The retry must complete the step, with one effect.
func TestInterruptedStepsTakeEffectOnce(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	proxy := proxytest.New(t, server.Address)
	connect := func() *fixture { return open(t, settingsFor(withDSN("redis://"+proxy.Address)), server.Client(t, 0)) }
	f := connect()
	f.do("SET from 0 PXAT " + farFuture + "; SET to 0")
	moved := 0
	for _, step := range []struct {
		phase    participant.Phase
		onePhase bool
		want     string
	}{
		{participant.PhasePrepare, false, "yes"},
		{participant.PhasePrepare, true, "yes"},
		{participant.PhaseCommit, false, "committed"},
		{participant.PhaseRollback, false, "rolled_back"},
	} {
		for _, loseRequest := range []bool{true, false} {
			for _, crash := range []string{"", "agent", "server"} {
				name := fmt.Sprintf("%+v, request lost: %t, crash: %s", step, loseRequest, crash)
				f.rollback(f.prepare(transfer)) // so that the next chunk is the step's, on an open connection
				c := newBranch(commands(transfer))
				if c.OnePhase = step.onePhase; step.phase != participant.PhasePrepare {
					f.vote(c, "yes")
				}
				proxy.SetFilter(func(toServer bool, _ []byte) proxytest.Verdict {
					if toServer == loseRequest {
						return proxytest.Cut
					}
					return proxytest.Forward
				})
				if got, err := f.deliver(t.Context(), c, step.phase); err == nil {
					t.Fatalf("%s: %s despite the cut", name, got)
				}
				proxy.SetFilter(nil)
				ran := !loseRequest
				switch crash {
				case "agent":
					f.close()
					f = connect()
				case "server":
					server.Kill()
					if err := server.Restart(); err != nil {
						t.Fatal(err)
					}
				}
				var status participant.Outcome
				testkit.Await(t, "the agent reconnects", func() bool {
					var err error
					status, err = f.db.Status(t.Context(), c)
					return err == nil
				})
				if initial := map[bool]participant.Outcome{true: "unknown", false: "prepared"}[step.phase == participant.PhasePrepare]; (status != initial) != ran {
					t.Errorf("%s: status %s", name, status)
				}
				if got, err := f.deliver(t.Context(), c, step.phase); got != step.want {
					t.Fatalf("%s: the retry returned %q, %v", name, got, err)
				}
				if step.phase != participant.PhaseRollback {
					f.commit(c)
					moved++
				}
				f.expect("MGET from to; PEXPIRETIME from", fmt.Sprintf("[%d %d]; %s", -moved, moved, farFuture))
				f.expectNothingHeld()
			}
		}
	}
}

// The server is killed at arbitrary points while two agents transfer concurrently, each call being retried
// until it has a response.
func TestTransfersSurviveServerCrashes(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	agents := []*fixture{openOn(t, server), openOn(t, server)}
	var committed, turn atomic.Int64
	var stop atomic.Bool
	var workers sync.WaitGroup
	defer workers.Wait()
	defer stop.Store(true)
	deliver := func(c *participant.Call, phase participant.Phase) (response string) {
		testkit.Await(t, "the call has a response", func() bool {
			var err error
			response, err = agents[turn.Add(1)%2].deliver(t.Context(), c, phase)
			return err == nil
		})
		return response
	}
	for worker := range 4 {
		workers.Go(func() {
			for n := 0; !stop.Load(); n++ {
				c := newBranch(commands(fmt.Sprintf(`{"op":"add","key":"from%[1]d","by":-1},{"op":"add","key":"to%[1]d","by":1}`, worker%2)))
				c.OnePhase = n%3 == 0
				phase, want := participant.PhaseCommit, "committed"
				if deliver(c, participant.PhasePrepare) != "yes" || n%3 == 1 {
					phase, want = participant.PhaseRollback, "rolled_back"
				}
				if got := deliver(c, phase); got != want {
					t.Errorf("%s: unexpected result %s", phase, got)
				} else if got == "committed" {
					committed.Add(1)
				}
			}
		})
	}
	for range 4 {
		goal := committed.Load() + 20
		testkit.Await(t, "more transfers commit", func() bool { return committed.Load() >= goal })
		server.Kill()
		if err := server.Restart(); err != nil {
			t.Fatal(err)
		}
	}
	stop.Store(true)
	workers.Wait()
	value := func(key string) int64 {
		n, _ := agents[0].direct.Get(t.Context(), key).Int64() // 0 if it is missing
		return n
	}
	if value("from0") != -value("to0") || value("from1") != -value("to1") || value("to0")+value("to1") != committed.Load() {
		t.Errorf("%s after %d commits", agents[0].do("MGET from0 to0 from1 to1"), committed.Load())
	}
	agents[0].expectNothingHeld()
}

// A power failure can leave part of a commit in the log. The server then drops all of it.
func TestTornCommitIsDroppedEntirely(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	f := openOn(t, server)
	c := f.prepare(transfer)
	f.commit(c)
	server.Kill()
	logs, err := filepath.Glob(filepath.Join(server.Dir(), "appendonlydir", "*.incr.aof"))
	if err != nil || len(logs) != 1 {
		t.Fatalf("logs: %v, %v", logs, err)
	}
	log, err := os.ReadFile(logs[0])
	if err != nil {
		t.Fatal(err)
	}
	secondWrite := strings.LastIndex(string(log), "INCRBY")
	if err := errors.Join(os.Truncate(logs[0], int64(secondWrite)), server.Restart()); err != nil {
		t.Fatal(err)
	}
	f = openOn(t, server)
	f.expect("MGET from to", "[<nil> <nil>]")
	f.commit(c)
	f.expect("MGET from to", "[-1 1]")
}

func TestFullServerStillEndsBranches(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{Args: []string{"--maxmemory-policy", "volatile-lru"}})
	f := openOn(t, server)
	f.do("SET from 10 PXAT " + farFuture + "; SET cached 1 PXAT " + farFuture)
	committed, aborted := f.prepare(transfer), f.prepare(`{"op":"add","key":"other","by":1}`)
	f.do("CONFIG SET maxmemory 1")
	late := newBranch(commands(`{"op":"add","key":"late","by":1}`))
	if v, err := f.db.Prepare(t.Context(), late); !errors.Is(err, participant.ErrOverloaded) || !strings.Contains(err.Error(), "maxmemory") {
		t.Errorf("prepare: %+v, %v", v, err)
	}
	f.expect("MGET cached from", "[<nil> 10]") // only the key that is not reserved was evicted
	f = openOn(t, server)
	f.rollback(late)
	f.rollback(aborted)
	f.commit(committed)
	f.expect("MGET to other", "[1 <nil>]")
	f.expectNothingHeld()
}

func TestCommitSucceedsOnceServerAcceptsWritesAgain(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	f := openOn(t, server)
	c := f.prepare(transfer)
	f.do("CONFIG SET min-replicas-to-write 1")
	f.expectAllCallsFail(c, func(err error) bool { return errors.Is(err, participant.ErrOverloaded) })
	expectUnreachable(t, withDSN(server.DSN(0)), "NOREPLICAS")
	f.do("CONFIG SET min-replicas-to-write 0")
	f.commit(c)
	f.expect("MGET from to", "[-1 1]")
}

func TestLostDataIsNotMistakenForAbsentRecords(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	c := f.prepare(transfer)
	f.do("FLUSHDB")
	f.expectAllCallsFail(c, func(err error) bool { return errors.Is(err, participant.ErrIdentity) })
	f.expect("DBSIZE", "0")
}

func (f *fixture) expectAllCallsFail(c *participant.Call, expected func(error) bool) {
	f.Helper()
	_, prepare := f.db.Prepare(f.Context(), c)
	_, commit := f.db.Finish(f.Context(), inPhase(c, participant.PhaseCommit))
	_, rollback := f.db.Finish(f.Context(), inPhase(c, participant.PhaseRollback))
	_, status := f.db.Status(f.Context(), c)
	_, list := f.db.InDoubt(f.Context(), "", 0, 10)
	for i, err := range []error{prepare, commit, rollback, status, list} {
		if err == nil || !expected(err) {
			f.Errorf("call %d: %v", i, err)
		}
	}
}

func TestDemotedServerIsNotTrusted(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Options{})
	f := openOn(t, server)
	c := f.prepare(transfer)
	primary := proxytest.New(t, server.Address) // down, so that the replica keeps its data
	primary.SetDown(true)
	host, port, _ := net.SplitHostPort(primary.Address)
	f.do("REPLICAOF " + host + " " + port)
	if o, err := f.db.Status(t.Context(), c); err == nil {
		t.Errorf("status on a connection from before: %s", o)
	}
	f.expectAllCallsFail(c, func(err error) bool { return strings.Contains(err.Error(), "replica") })
	expectUnreachable(t, withDSN(server.DSN(0)), "replica")
	f.do("REPLICAOF NO ONE")
	f.commit(c)
}

func TestNothingIsAcknowledgedOnceASettingIsUnsafe(t *testing.T) {
	t.Parallel()
	f := openOn(t, redistest.Start(t, redistest.Options{}))
	for _, setting := range [][3]string{{"appendfsync", "everysec", "always"}, {"no-appendfsync-on-rewrite", "yes", "no"}, {"appendonly", "no", "yes"}} {
		c, unsafe := f.prepare(transfer), setting[0]+" "+setting[1]
		f.do("CONFIG SET " + unsafe)
		_, prepare := f.db.Prepare(t.Context(), c)
		_, commit := f.db.Finish(t.Context(), inPhase(c, participant.PhaseCommit))
		_, rollback := f.db.Finish(t.Context(), inPhase(c, participant.PhaseRollback))
		_, status := f.db.Status(t.Context(), c)
		for i, err := range []error{prepare, commit, rollback, status} {
			if !errors.Is(err, participant.ErrUnavailable) || !strings.Contains(err.Error(), unsafe) {
				t.Errorf("%s: call %d: %v", unsafe, i, err)
			}
		}
		f.do("CONFIG SET " + setting[0] + " " + setting[2])
		f.awaitRewrite(false)
		f.commit(c)
	}
}

func TestSettingsAreCheckedOnEveryConnection(t *testing.T) {
	t.Parallel()
	f := openOn(t, redistest.Start(t, redistest.Options{}))
	c := f.prepare(transfer)
	f.do("CONFIG SET appendfsync everysec; CLIENT KILL TYPE normal")
	testkit.Await(t, "the agent reconnects", func() bool {
		_, err := f.db.Status(t.Context(), c)
		return err != nil && strings.Contains(err.Error(), "appendfsync everysec")
	})
	f.expectAllCallsFail(c, func(err error) bool { return strings.Contains(err.Error(), "appendfsync everysec") })
	f.do("CONFIG SET appendfsync always; SCRIPT FLUSH")
	f.commit(c)
}

func TestMissingKeyPermissionVotesNoOrDelaysCommit(t *testing.T) {
	t.Parallel()
	f := openOn(t, redistest.Start(t, redistest.Options{ACL: []string{"~assent:*", "~from", "~to", "%R~price", "+@all", "-rpush"}}))
	f.do("SET price 5 PXAT " + farFuture)
	for command, reason := range map[string]string{
		`{"op":"get","key":"secret"}`:            "may not read",
		`{"op":"set","key":"price","value":"1"}`: "may not run SET",
		`{"op":"push","key":"to","value":"1"}`:   "may not run RPUSH",
	} {
		if v := f.vote(newBranch(commands(`{"op":"add","key":"from","by":1},`+command)), "no"); !strings.Contains(v.Reason, reason) {
			t.Errorf("%s: unexpected reason %s", command, v.Reason)
		}
	}
	f.rollback(f.prepare(`{"op":"add","key":"from","by":1},{"op":"get","key":"price"}`)) // a read needs no right to write
	// A permission that is revoked after the vote delays the commit, and nothing is applied in
	// the meantime.
	c := f.prepare(transfer)
	for _, rules := range []string{"resetkeys ~assent:* ~from", "-zrem"} {
		f.do("ACL SETUSER app " + rules)
		if o, err := f.db.Finish(t.Context(), inPhase(c, participant.PhaseCommit)); err == nil || !strings.Contains(err.Error(), "may not") {
			t.Errorf("commit after %s: %s, %v", rules, o, err)
		}
		f.expect("MGET from to", "[<nil> <nil>]")
		f.do("ACL SETUSER app ~to +zrem")
	}
	f.commit(c)
	f.expect("MGET from to", "[-1 1]")
}
