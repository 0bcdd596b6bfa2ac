//go:build integration

package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/test/redistest"
	"github.com/assent-tx/assent/participant"
)

// slowRewrites makes each later rewrite outlast the test: the server waits for a second after each key.
func (f *fixture) slowRewrites() {
	f.Helper()
	script := "CONFIG SET rdb-key-save-delay 1000000; MSET"
	for i := range 300 {
		script += fmt.Sprintf(" filler:%d 1", i)
	}
	f.do(script)
}

func (f *fixture) awaitRewrite(pending bool) {
	f.Helper()
	eventually(f.T, fmt.Sprint("a rewrite is pending: ", pending), func() bool {
		_, is := parseInfo(f.do("INFO persistence")).rewrite()
		return is == pending
	})
}

// rewritingServer returns an agent on a server of its own. The server's rewrite, if any, ends with the test.
func rewritingServer(t *testing.T) (*redistest.Server, *fixture) {
	t.Helper()
	server := redistest.Start(t, redistest.Options{})
	f := openOn(t, server)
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
			eventually(t, "a new connection is rejected", func() bool {
				_, err := f.db.Cluster(t.Context())
				return errors.Is(err, errFirstRewrite)
			})
			if !c.hasBase {
				expectUnreachable(t, withDSN(server.DSN(1)), "first append-only file")
			}

			f.do("CONFIG SET appendonly no rdb-key-save-delay 0 auto-aof-rewrite-percentage 0; CONFIG SET appendonly yes")
			eventually(t, "the commit is acknowledged", func() bool {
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
			expectUsable(t, withDSN(server.DSN(1))) // an agent that starts now
			if _, pending := parseInfo(f.do("INFO persistence")).rewrite(); !pending {
				t.Error("the rewrite ended before the agent was tested")
			}
		})
	}
}
