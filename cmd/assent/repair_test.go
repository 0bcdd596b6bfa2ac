//go:build integration

package main

import (
	"context"
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/protocol/localcommit"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
)

// repairSite is a coordinator with several shards, an agent "bank", and a service "old" that knows no repairs.
type repairSite struct {
	t         *testing.T
	db        *realDatabase
	url, file string
	log       *testkit.LogBuffer
	stopNode  func()
	stopAgent func()
}

const (
	addHeader      = "operations:\n  add: {params: {n: {type: integer, default: 1}}, locks: [{key: counter, mode: commute}], "
	workingConfirm = addHeader + "confirm: [{sql: UPDATE counter SET n = n + $1 WHERE id = 1, args: [n], expect: {rows: 1}}]}\n"
	brokenConfirm  = addHeader + "confirm: [{sql: UPDATE counter SET n = n + $1 WHERE id = 2, args: [n], expect: {rows: 1}}]}\n" +
		"  take: {reserve: [{sql: UPDATE counter SET n = n - 1}]}\n" +
		"  round: {params: {n: number}, confirm: [{sql: UPDATE counter SET n = $1::numeric, args: [n]}]}\n"
)

func startRepairSite(t *testing.T) *repairSite {
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	s := &repairSite{t: t, db: startDatabase(t, "postgres"), url: "http://" + address, file: filepath.Join(t.TempDir(), "bank.yaml"), log: &testkit.LogBuffer{}}
	old := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"vote":"yes","outcome":"committed"}`)
	}))
	t.Cleanup(old.Close)
	s.write(s.file, brokenConfirm)
	s.serve(t.TempDir())
	s.stopAgent = s.background("agent", "postgres", "--service", "bank", "--dsn", s.db.dsn, "--coordinator", s.url, "--operations", s.file)
	s.await("bank has disabled 2 operations", "status")
	s.run(exitOK, "old", fmt.Sprintf("service put old --prepare %[1]s/p --commit %[1]s/c --rollback %[1]s/r --status %[1]s/s", old.URL))
	return s
}

func (s *repairSite) write(path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *repairSite) serve(data string) {
	s.stopNode = s.background("serve", "--data", data, "--node", "n1", "--http", strings.TrimPrefix(s.url, "http://"), "--grpc", "", "--shards", "4")
}

func (s *repairSite) background(args ...string) (stop func()) {
	return inBackground(s.t, s.log, args...)
}

// inBackground runs a command until stop is called, or the test ends.
func inBackground(t *testing.T, log *testkit.LogBuffer, args ...string) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	running.Go(func() { runWith(ctx, args, &streams{strings.NewReader(""), io.Discard, log}, databases) })
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

func (s *repairSite) try(command string) (code int, output string) {
	args := append(strings.Fields(command), "--url", s.url)
	if args[0] == "agent" {
		args = append(strings.Fields(command), "--coordinator", s.url, "--dsn", s.db.dsn)
	}
	code, out, errText := assent(s.t, "", args...)
	return code, out + errText
}

// run returns the part of the output that matches want.
func (s *repairSite) run(wantCode int, want, command string) string {
	s.t.Helper()
	code, output := s.try(command)
	match := regexp.MustCompile(want).FindString(output)
	if code != wantCode || match == "" {
		s.t.Fatalf("%s: exit code %d, want %d and %q\n%s", command, code, wantCode, want, output)
	}
	return match
}

// await repeats a command until its output matches want, and returns the match.
func (s *repairSite) await(want, command string) string {
	s.t.Helper()
	for end := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		_, output := s.try(command)
		if match := regexp.MustCompile(want).FindString(output); match != "" {
			return match
		}
		if time.Now().After(end) {
			s.t.Fatalf("%s never printed %q:\n%s\n%s", command, want, output, s.log)
		}
	}
}

// stuck returns a new transaction whose first branch fails to confirm.
func (s *repairSite) stuck() string {
	id := s.run(exitOK, `[0-9a-f-]{36}`, `txn submit --wait decided --op bank={"op":"add"} --op old={}`)
	s.await("assent txn discard "+id+"/1", "txn get "+id)
	return id
}

func TestOperatorEndsStuckReservations(t *testing.T) {
	t.Parallel()
	s := startRepairSite(t)
	discarded := s.stuck()
	discard, retryAll := s.await(`txn discard \S+/1 .*`, "status"), s.await(`txn repair .*`, "status")
	s.run(exitUnknown, `(?s)the confirm of add failed.*operations\[0\]\.confirm\[0\].*txn discard `+discarded, retryAll)
	s.run(exitFailed, "needs an upgrade", "txn discard "+discarded+" 2 --reason r")
	s.run(exitRefused, "no branch 3", "txn repair "+discarded+"/3")
	s.run(exitUsage, "name the branch", "txn repair "+discarded)
	s.run(exitOK, `(?s)Now correct the data by hand.*lacks the confirm.*"op":"add"`, discard)
	s.run(exitOK, `(?s)discarded earlier.*"op":"add"`, discard)
	s.await(`STATE +committed`, "txn get "+discarded)
	s.run(exitOK, discarded, "txn list --state hazard")
	s.run(exitFailed, "skipped.*\n  If the discard.*\n  Once it has ended", retryAll) // a repair is no longer possible
	s.run(exitOK, discarded, s.run(exitOK, `txn resolve .*`, discard))
	s.run(exitOK, "(?s)at bank: discarded.*at bank to be discarded", "audit")

	settled := s.stuck()
	discard = s.run(exitOK, `txn discard .*`, "txn settle "+settled+" 1 rolled_back --force --reason r")
	s.run(exitRefused, "discard the reservation instead", "txn repair "+settled+"/1")
	s.run(exitFailed, settled+"/1: skipped", retryAll)
	s.run(exitOK, "Now correct", discard)

	corrected, direct := filepath.Join(t.TempDir(), "corrected.yaml"), s.stuck()
	s.write(corrected, addHeader+`confirm: [{sql: "UPDATE counter SET n = (chr(10) || 'text' || n)::int"}]}`+"\n")
	if _, output := s.try("agent finish --commit " + direct + " --operations " + corrected); !strings.Contains(output, `\ntext`) {
		t.Errorf("the line break of a SQL error is not escaped:\n%s", output)
	}
	s.write(corrected, workingConfirm)
	s.run(exitOK, "statements of the current file", "agent finish --commit "+direct+" --operations "+corrected)
	s.run(exitFailed, "confirm came first", "agent finish --discard --commit "+direct+"/1")
	direct = s.stuck()
	s.run(exitOK, `(?s)add \{"n":"?1"?\}.*Now correct`, "agent finish --discard --reason closed --commit "+direct)
	s.run(exitOK, direct+".*to be discarded in its database.*closed", "audit")
	s.await(`STATE +committed`, "txn get "+direct)
	s.run(exitOK, direct, "txn list --state hazard")

	retried := s.stuck()
	s.write(s.file, workingConfirm)
	s.await(retried+"/1: The reservation has ended", retryAll)
	s.run(exitFailed, "confirm came first", "txn discard "+retried+"/1 --reason r")
	s.run(exitOK, "no branch is prepared", "agent finish")
	if n, err := s.db.counter(); n != "2" {
		t.Errorf("%s confirms have run, want 2: %v", n, err)
	}
}

func TestRejectedRepairIsNotReportedAsUnknown(t *testing.T) {
	t.Parallel()
	s := startRepairSite(t)
	id := s.stuck()
	s.write(s.file, strings.Replace(workingConfirm, "confirm:", "reserve: [{sql: SELECT 1}], confirm:", 1))
	const cause = "the reserve of add has changed.*or discard the reservation"
	s.await(cause, "txn repair "+id+"/1")
	s.run(exitRefused, "(?s)Nothing was changed.*"+cause, "txn repair "+id+"/1")
	s.run(exitRefused, id+"/1: .*"+cause, "txn repair --service bank")
	s.run(exitRefused, cause, "agent finish --commit "+id+" --operations "+s.file)
	s.run(exitOK, "at bank: rejected", "audit")
}

func TestPrintedCommandsEndSettledReservations(t *testing.T) {
	t.Parallel()
	s := startRepairSite(t)
	const retryAll = "txn repair --service bank"
	agreeing, contrary, resolved := s.stuck(), s.stuck(), s.stuck()
	for id, outcome := range map[string]string{agreeing: "committed", contrary: "rolled_back", resolved: "committed"} {
		s.run(exitOK, ".", "txn settle "+id+" 1 "+outcome+" --force --reason r")
		s.await(`STATE +committed`, "txn get "+id)
	}
	s.run(exitOK, ".", "txn resolve "+resolved+" --note n")
	s.write(s.file, workingConfirm)

	if _, output := s.try(retryAll); strings.Contains(output, "txn repair "+contrary) {
		t.Errorf("a repair that contradicts the settlement is offered:\n%s", output)
	}
	s.await("The reservation has ended", s.run(exitFailed, "txn repair "+agreeing+".*", retryAll))
	s.run(exitOK, "do not correct it again", s.run(exitFailed, "txn discard "+contrary+".*", retryAll))
	for range 2 {
		s.run(exitOK, ".", s.run(exitFailed, "txn resolve .*", retryAll))
	}
	left := s.run(exitOK, resolved+"/1", s.run(exitFailed, "agent finish", retryAll))
	s.run(exitOK, "is discarded", "txn discard "+left+" --reason r")
	s.run(exitOK, "no branch is prepared", "agent finish")
	if n, err := s.db.counter(); n != "1" {
		t.Errorf("%s confirms have run, want 1: %v", n, err)
	}
}

func TestOrphanOfALocalCommitIsNotRolledBack(t *testing.T) {
	t.Parallel()
	s := startRepairSite(t)
	backup, data := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "data")
	s.run(exitOK, ".", "backup --out "+backup)
	marked, unmarked, unchecked := s.stuck(), s.stuck(), s.stuck()
	db, err := sql.Open("pgx", s.db.dsn)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	scope := localcommit.Scope("bank", "00000001")
	if _, err := db.ExecContext(t.Context(), `INSERT INTO assent_local.decision (txn, committed, scope) VALUES ($1, TRUE, $2)`, marked, scope); err != nil {
		t.Fatal(err)
	}
	s.stopNode()
	if code, _, errText := assent(t, "", "restore", "--from", backup, "--data", data, "--node", "n1"); code != exitOK {
		t.Fatal(errText)
	}
	s.serve(data)
	s.await("is released", "cluster release")
	s.await("bank holds 3 prepared branches", "status")
	s.run(exitFailed, "(?s)"+marked+".*not in the backup.*bank: 1 lost", "service verify bank")
	s.await("backup lacks 1 local commit of bank", "status")

	s.run(exitOK, "is rolled back", "agent finish --rollback "+unmarked)
	s.run(exitRefused, "its local transaction has committed", "agent finish --rollback "+marked)
	s.run(exitOK, "Now correct", "agent finish --discard --commit "+marked)
	s.run(exitOK, marked+".*to be discarded in its database", "audit")
	s.stopAgent()
	s.run(exitOK, "warning: .*no response from bank", "agent finish --rollback "+unchecked)
}
