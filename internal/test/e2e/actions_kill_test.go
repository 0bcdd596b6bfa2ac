//go:build integration

package e2e

import (
	"context"
	"database/sql"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/test/support/pgtest"

	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var stories = []story{
	{"commit", false, true, "BEGIN prepare prepare START do ACTED do ACTED COMMIT commit commit ACK ACK do ACTED"},
	{"abort", false, false, "BEGIN prepare prepare START do ACTED do ACTED do ACTED ABORT rollback rollback ACK ACK undo ACK undo ACK"},
	{"check says yes", true, true, "OPEN ENLIST START do ACTED SEAL COMMIT do ACTED"},
	{"check says no", true, false, "OPEN ENLIST START do ACTED ABORT"},
}

// points returns the failpoints before and after each step. The process runs only this
// transaction, so "the third do" identifies one call.
func (s story) points() (list []string) {
	seen := map[string]int{}
	for step := range strings.FieldsSeq(s.steps) {
		seen[step]++
		stages := []string{"before-call", "after-call"}
		if step == strings.ToUpper(step) {
			stages = []string{"before-append", "after-apply", "after-append"}
		}
		for _, stage := range stages {
			list = append(list, fmt.Sprintf("%s:%s@%d", stage, step, seen[step]))
		}
	}
	return list
}

// The coordinator kills itself before and after every record and call of transactions with
// actions. No crash may change the outcome.
func TestKillAroundActionsChangesNoOutcome(t *testing.T) {
	t.Parallel()
	build(t)
	var all sync.WaitGroup // they mostly wait for starts: t.Parallel would run only one for each core
	for _, s := range stories {
		all.Go(func() { t.Run(s.name, s.killEverywhere) })
	}
	all.Wait()
}

func (s story) killEverywhere(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(*rounds)*10*time.Minute)
	defer cancel()
	a := newAgency(ctx, t)
	proc := a.serve(ctx, "coordinator", "--shards", "1")
	a.register(ctx, proc.URL)
	if !s.checked {
		a.openDatabases(ctx, proc, build(t))
	}
	committed := map[string]bool{}
	for range *rounds {
		for _, point := range s.points() {
			for !s.killAt(ctx, a, proc, point, committed) {
				t.Log("timed out before reaching", point)
			}
		}
	}
	for id, want := range committed { // later restarts must not have repeated anything
		a.audit(ctx, id, want)
	}
	if !s.checked {
		a.nothingInDoubt(ctx)
	}
	t.Logf("%d points", len(s.points()))
}

// killAt plays the story with one point armed, and audits it. Only a transaction that ran
// out of time may miss the point.
func (s story) killAt(ctx context.Context, a *agency, proc *serveproc.Process, point string, committed map[string]bool) (reached bool) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	defer func() {
		if a.t.Failed() {
			a.t.Fatalf("at %s\n%s", point, proc.Report(context.WithoutCancel(ctx)))
		}
	}()
	proc.Kill()
	testkit.NoError(a.t, proc.Start(ctx, "ASSENT_FAILPOINT="+point))
	result, astray := make(chan played, 1), make(chan struct{})
	go func() {
		p := s.play(ctx, a)
		if result <- p; p.slow || p.err != nil {
			close(astray)
		}
	}()
	select {
	case <-proc.Exited():
		if reached = true; proc.ExitCode() != -1 {
			a.t.Fatalf("the coordinator was not killed, but ended with exit code %d", proc.ExitCode())
		}
	case <-astray:
		proc.Kill()
	case <-ctx.Done():
		a.t.Fatal("the point was never reached")
	}
	testkit.NoError(a.t, proc.Start(ctx))
	p := <-result
	testkit.NoError(a.t, p.err)
	if p.id != "" { // otherwise it was aborted before the client got the response to its begin
		committed[p.id] = s.commits && !p.slow
		a.audit(ctx, p.id, committed[p.id])
	}
	testkit.NoError(a.t, proc.Settled(ctx))
	return reached
}

// openDatabases adds two-phase participants to each trip: a ledger on SQLite, and PostgreSQL
// behind an agent.
func (a *agency) openDatabases(ctx context.Context, proc *serveproc.Process, agentBinary string) {
	a.t.Helper()
	a.postgres = pgBank(ctx, a.t)
	agent := pgAgent(a.t, "pg", filepath.Join(a.dir, "pg.log"), a.postgres, proc.URL)
	agent.start(a.t, agentBinary)
	a.t.Cleanup(agent.kill)
	testkit.NoError(a.t, openBooks(a.t, a.dir)[0].Register(ctx, proc.URL))
	registered(ctx, a.t, proc, []string{"pg"})
	book, err := openSQLite(filepath.Join(a.dir, "bank-a.db"))
	testkit.NoError(a.t, err)
	pg, err := sql.Open("pgx", a.postgres.DSN("bank"))
	testkit.NoError(a.t, err)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.tables = append(a.tables,
		table{"SQLite", book, "SELECT COUNT(*) FROM entry WHERE transfer = ?"},
		table{"PostgreSQL", pg, "SELECT count(*) FROM transfer WHERE id = $1"})
}

// nothingInDoubt checks that the databases hold nothing prepared.
func (a *agency) nothingInDoubt(ctx context.Context) {
	a.t.Helper()
	nothingPrepared(a.t, []*pgtest.Cluster{a.postgres})
	book := &sqlitePlace{file: filepath.Join(a.dir, "bank-a.db")}
	if _, _, _, doubt, err := book.books(ctx); err != nil || doubt != 0 {
		a.t.Errorf("%d branches are in doubt in SQLite: %v", doubt, err)
	}
}
