// Package e2e tests the built binary as a whole: real processes, real disks.
//
// A test that mostly waits, and does not depend on how quickly a process responds, calls t.Parallel.
// Tests that measure, count elections or keep the CPUs busy run alone, before the parallel ones.
package e2e

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var buildDir string

func TestMain(m *testing.M) {
	if len(os.Args) == 5 && os.Args[1] == dyingClientArg {
		panic(dyingClient(os.Args[2], os.Args[3], os.Args[4]))
	}
	if len(os.Args) > 1 && os.Args[1] == curlArg {
		if err := curl(os.Args[2:]); err != nil {
			panic(err)
		}
		return
	}
	_ = os.Unsetenv("GOGC") // make sets it for tests, but nodes must manage their heap as they do for users
	var err error
	if buildDir, err = os.MkdirTemp("", "assent-e2e-"); err != nil {
		panic(err)
	}
	// With a cold cache these builds take minutes, which must not count against the first test's timeout.
	// Each test that needs a binary reports the error.
	if flag.Parse(); flag.NArg() == 0 { // a command for BenchmarkCommand names its own binary
		_, _ = built()
		_, _ = released()
	}
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		_ = os.RemoveAll(buildDir)
		os.Exit(code)
	}))
}

var rounds = flag.Int("kill.rounds", 1, "how often the tests that kill go through all points; under load, each round arms later hits")

const (
	accounts = 20
	balance  = 300
)

// points are the places where the coordinator kills itself: before and after each
// kind of record is appended and applied, before and after each kind of call.
func points() []string {
	var list []string
	for _, kind := range []string{"LEAD", "PUT_SERVICE", "BEGIN", "COMMIT", "ABORT", "ACK", "FORGET"} {
		for _, stage := range []string{"before-append", "after-apply", "after-append"} {
			list = append(list, stage+":"+kind)
		}
	}
	for _, phase := range []string{"prepare", "commit", "rollback"} {
		list = append(list, "before-call:"+phase, "after-call:"+phase)
	}
	return list
}

// TestKillAtEveryPointKeepsLedgersConsistent arms one point after the other, lets the coordinator kill
// itself there under load, restarts it on the same data, and audits both ledgers.
func TestKillAtEveryPointKeepsLedgersConsistent(t *testing.T) {
	t.Parallel()
	binary := build(t)
	dir := t.TempDir()
	books := openBooks(t, dir)
	proc, err := serveproc.New(binary, filepath.Join(dir, "coordinator"), "--transactions-retained", "20")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proc.Kill)
	told := map[string]string{}
	for round := range *rounds {
		for i, point := range points() {
			t.Run(fmt.Sprintf("%s/%d", point, round), func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				hit := 1
				rare := strings.HasSuffix(point, "LEAD") || strings.HasSuffix(point, "SERVICE") || strings.HasSuffix(point, "FORGET")
				if !rare { // those are reached once or so in a process's life
					hit = 1 + (i+round*7)%5
				}
				killAt(ctx, t, proc, books, fmt.Sprintf("%s@%d", point, hit), told)
			})
			if t.Failed() {
				return
			}
		}
	}
	t.Logf("%d transfers", len(told))
}

func killAt(ctx context.Context, t *testing.T, proc *serveproc.Process, books []*ledger.Ledger, failpoint string, told map[string]string) {
	t.Helper()
	if err := proc.Launch("ASSENT_FAILPOINT=" + failpoint); err != nil {
		t.Fatal(err)
	}
	runCtx, stop := context.WithCancel(ctx)
	defer stop()
	load := &ledger.Load{Coordinator: proc.URL, Services: [2]string{"bank-a", "bank-b"}, Accounts: accounts, Clients: 8}
	done := make(chan error, 1)
	go func() {
		for _, book := range books { // retries until the registration succeeds
			if err := book.Register(runCtx, proc.URL); err != nil {
				done <- err
				return
			}
		}
		done <- load.Run(runCtx, 30*time.Second)
	}()
	select {
	case <-proc.Exited():
	case err := <-done:
		t.Fatalf("the load ended before %s was reached: %v", failpoint, err)
	case <-ctx.Done():
		t.Fatalf("%s was never reached; %d transfers committed, %d aborted, %d sent again\n%s",
			failpoint, load.Committed.Load(), load.Aborted.Load(), load.Retried.Load(), proc.Report(context.WithoutCancel(ctx)))
	}
	prepared := preparedInBooks(ctx, t, books)
	if len(prepared) == 0 && strings.HasPrefix(failpoint, "before-append:COMMIT") {
		t.Error("the ledgers list no prepared branch, although a transfer was about to commit")
	}
	expectRecorded(t, proc, prepared)
	if err := proc.Start(ctx); err != nil {
		t.Fatal(err)
	}
	reach(ctx, t, load, load.Committed.Load()+load.Aborted.Load()+20, done)
	stop()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	for id, state := range load.Told() {
		told[id] = state
	}
	settleAndAudit(ctx, t, proc, books, told)
	proc.Kill()
}
