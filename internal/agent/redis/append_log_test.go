//go:build integration

package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/support/redistest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/participant"
)

// slowRewrites makes each later rewrite outlast the test: the server waits for a second after each key.
func (f *fixture) slowRewrites() {
	f.Helper()
	f.do("CONFIG SET rdb-key-save-delay 1000000;" + fillers())
}

// fillers returns a command that writes many keys.
func fillers() string {
	script := "MSET"
	for i := range 300 {
		script += fmt.Sprintf(" filler:%d 1", i)
	}
	return script
}

func (f *fixture) awaitRewrite(pending bool) {
	f.Helper()
	testkit.Await(f.T, fmt.Sprint("a rewrite is pending: ", pending), func() bool {
		_, is := parseInfo(f.do("INFO persistence")).rewrite()
		return is == pending
	})
}

// rewritingServer returns an agent on a server of its own. The server's rewrite, if any, ends with the test.
func rewritingServer(t *testing.T, rules ...string) (*redistest.Server, *fixture) {
	t.Helper()
	server := redistest.Start(t, redistest.Options{ACL: append([]string{"~*", "+@all"}, rules...)})
	settings := withDSN(server.DSN(0))
	settings.TrustSettings = len(rules) > 0
	f := open(t, settingsFor(settings), server.Client(t, 0))
	t.Cleanup(func() { server.Client(t, 0).ConfigSet(context.WithoutCancel(t.Context()), "appendonly", "no") })
	return server, f
}

func TestNothingIsAcknowledgedDuringTheFirstRewrite(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		hasBase, agentSeesOff bool
	}{
		"started empty":      {},
		"with an older base": {hasBase: true},
		"after a rejection":  {hasBase: true, agentSeesOff: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, f := rewritingServer(t)
			if c.hasBase {
				f.do("BGREWRITEAOF")
				f.awaitRewrite(false)
			}
			held := f.prepare(transfer)
			f.slowRewrites()
			expectRejection := func(want string) {
				t.Helper()
				for phase, call := range map[participant.Phase]*participant.Call{
					participant.PhaseCommit: held, participant.PhasePrepare: newBranch(commands(`{"op":"get","key":"other"}`)),
				} {
					if got, err := f.deliver(t.Context(), call, phase); !errors.Is(err, participant.ErrUnavailable) || !strings.Contains(err.Error(), want) {
						t.Errorf("%s: %q, %v; want an error with %q", phase, got, err, want)
					}
				}
			}
			f.do("CONFIG SET appendonly no")
			if c.agentSeesOff {
				expectRejection("appendonly no")
				f.do("CONFIG SET auto-aof-rewrite-min-size 1") // the rewrite would now pass for an automatic one
			}
			f.do("CONFIG SET appendonly yes")
			expectRejection("first append-only file")
			f.do("CLIENT KILL TYPE normal")
			testkit.Await(t, "a new connection is rejected", func() bool {
				_, err := f.db.Cluster(t.Context())
				return errors.Is(err, errFirstRewrite)
			})
			if !c.hasBase {
				expectUnreachable(t, withDSN(server.DSN(1)), "first append-only file")
			}

			f.do("CONFIG SET appendonly no rdb-key-save-delay 0 auto-aof-rewrite-percentage 0; CONFIG SET appendonly yes")
			testkit.Await(t, "the commit is acknowledged", func() bool {
				got, _ := f.deliver(t.Context(), held, participant.PhaseCommit)
				return got == "committed"
			})
			server.Kill()
			if err := server.Restart(); err != nil {
				t.Fatal(err)
			}
			f.direct = server.Client(t, 0)
			f.expect("HGET assent:branch:"+branchID(held.Transaction, 1)+" state", "committed")
		})
	}
}

func TestLaterRewritesInterruptNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ before, start string }{
		"requested, started empty": {"", "BGREWRITEAOF"},
		"automatic, started empty": {"", "CONFIG SET auto-aof-rewrite-min-size 1"},
		"requested, with a base":   {"CONFIG SET appendonly no; CONFIG SET appendonly yes", "BGREWRITEAOF"},
		"automatic, with a base":   {"BGREWRITEAOF", "CONFIG SET auto-aof-rewrite-min-size 1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, f := rewritingServer(t)
			f.do(c.before)
			f.awaitRewrite(false)
			f.commit(f.prepare(transfer))
			f.slowRewrites()
			f.do(c.start)
			f.awaitRewrite(true)
			f.commit(f.prepare(transfer))
			// To an agent that starts now, this history looks like BGREWRITEAOF, appendonly no and appendonly yes.
			if name == "requested, with a base" {
				expectUnreachable(t, withDSN(server.DSN(1)), "may be writing its first")
			} else {
				expectUsable(t, withDSN(server.DSN(1)))
			}
			if _, pending := parseInfo(f.do("INFO persistence")).rewrite(); !pending {
				t.Error("the rewrite ended before the agent was tested")
			}
		})
	}
}

func TestAgentTellsFirstRewritesFromLaterOnes(t *testing.T) {
	t.Parallel()
	const (
		off     = "CONFIG SET appendonly no; "
		on      = "CONFIG SET appendonly yes; "
		offOn   = off + on
		rewrite = "BGREWRITEAOF; ended; "
		grown   = "CONFIG SET auto-aof-rewrite-min-size 1; pending; "
	)
	// A history has commands, and these steps: "call" and "connect" let the agent see the server, "slow" is
	// slowRewrites, "ended" and "pending" await a rewrite, and "rejected" is a BGREWRITEAOF that fails.
	for name, c := range map[string]struct {
		history                  string
		first, hidden, newcomers bool // newcomers: an agent that starts afterwards must decide the same
	}{
		"a rejected request":           {history: "slow;" + offOn + "rejected", first: true, newcomers: true},
		"after an unseen request":      {history: rewrite + "slow;" + offOn, first: true, newcomers: true},
		"after a reset":                {history: rewrite + "call; CONFIG RESETSTAT; slow;" + offOn, first: true, newcomers: true},
		"before a reset":               {history: "slow;" + offOn + "CONFIG RESETSTAT", first: true, newcomers: true},
		"around a reset":               {history: "slow;" + off + "CONFIG RESETSTAT;" + on, first: true, newcomers: true},
		"with hidden settings":         {history: rewrite + "call; slow;" + offOn, first: true, hidden: true, newcomers: true},
		"in place of an automatic one": {history: "slow;" + grown + "call;" + offOn, first: true},
		"later, reset meanwhile":       {history: "slow; BGREWRITEAOF; call; CONFIG RESETSTAT"},
		"later, after a reset":         {history: rewrite + rewrite + "call; CONFIG RESETSTAT; slow; BGREWRITEAOF", newcomers: true},
		"later, settings changed":      {history: "slow; BGREWRITEAOF; call; CONFIG SET hz 11; CONFIG SET hz 12", newcomers: true},
		"later, after an older change": {history: "slow; CONFIG SET hz 11; connect;" + grown, hidden: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var rules []string
			if c.hidden {
				rules = append(rules, "-config")
			}
			server, f := rewritingServer(t, rules...)
			held := f.prepare(transfer)
			for step := range strings.SplitSeq(c.history, ";") {
				f.play(strings.TrimSpace(step), held)
			}
			got, err := f.deliver(t.Context(), held, participant.PhaseCommit)
			if c.first && !errors.Is(err, errFirstRewrite) || !c.first && got != "committed" {
				t.Errorf("commit: %q, %v", got, err)
			}
			newcomer := withDSN(server.DSN(1))
			newcomer.TrustSettings = c.hidden
			if c.newcomers && c.first {
				expectUnreachable(t, newcomer, "first append-only file")
			} else if c.newcomers {
				expectUsable(t, newcomer)
			}
			if _, pending := parseInfo(f.do("INFO persistence")).rewrite(); !pending {
				t.Error("the rewrite ended before the agent was tested")
			}
		})
	}
}

// play runs one step of a history.
func (f *fixture) play(step string, held *participant.Call) {
	f.Helper()
	switch step {
	case "slow":
		f.slowRewrites()
	case "ended", "pending":
		f.awaitRewrite(step == "pending")
	case "rejected":
		if f.direct.BgRewriteAOF(f.Context()).Err() == nil {
			f.Fatal("the server accepted BGREWRITEAOF during a rewrite")
		}
	case "connect":
		f.db.watchdog.CloseAll()
		fallthrough
	case "call":
		testkit.Await(f.T, "the agent serves", func() bool {
			_, err := f.db.Status(f.Context(), held)
			return err == nil
		})
	default:
		f.do(step)
	}
}

func TestAgentWaitsForTheFirstRewriteOfAPromotedReplica(t *testing.T) {
	t.Parallel()
	primary := redistest.Start(t, redistest.Options{Args: []string{"--repl-diskless-sync-delay", "0"}})
	(&fixture{T: t, direct: primary.Client(t, 0)}).do(fillers())
	// With a preamble, Valkey keeps the primary's snapshot as its file, and needs no rewrite.
	replica := redistest.Start(t, redistest.Options{Args: []string{"--rdb-key-save-delay", "1000000", "--aof-use-rdb-preamble", "no"}})
	f := &fixture{T: t, direct: replica.Client(t, 0)}
	t.Cleanup(func() { f.direct.ConfigSet(context.WithoutCancel(t.Context()), "appendonly", "no") })
	f.do("REPLICAOF " + strings.Replace(primary.Address, ":", " ", 1))
	f.awaitRewrite(true)
	f.do("REPLICAOF NO ONE")
	expectUnreachable(t, withDSN(replica.DSN(0)), "first append-only file")
}
