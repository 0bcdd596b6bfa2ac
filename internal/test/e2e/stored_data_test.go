package e2e

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/backup"
	"github.com/assent-tx/assent/internal/demo/serveproc"
	"github.com/assent-tx/assent/internal/test/pgtest"
	"github.com/assent-tx/assent/internal/test/porttest"
	"github.com/assent-tx/assent/internal/txn"
	"github.com/assent-tx/assent/internal/txnid"
)

var makeStored = flag.String("stored.make", "", "a release that is to write testdata/stored-COMMIT.tar.gz again, before TestStored reads it")

// stored is what a release left on its disks: a coordinator's directory and a backup
// of the same moment, a SQLite book and the database of a PostgreSQL agent.
func (r *release) stored() string { return filepath.Join("testdata", "stored-"+r.commit+".tar.gz") }

// storedTxn is a transaction in there. Their ids do not depend on who makes them, or when.
type storedTxn struct {
	state   string // as stored; every one that is open can commit
	gate    string // what the third service does to it: "doubt", "silent", "lost"; "": it is not in it
	account int    // of the book
	amount  int
	body    string // of the request
	id      string
}

var storedTxns = func() []storedTxn {
	list := []storedTxn{
		{state: "committed", account: 1, amount: -5},
		{state: "aborted", account: 1, amount: -5000},
		{state: "hazard", account: 2, amount: 3, gate: "lost"},
		{state: "committing", account: 3, amount: -7, gate: "doubt"},
		{state: "preparing", account: 4, amount: -9, gate: "silent"},
		{state: "active", account: 5, amount: -11}, // interactive
		{state: "active", account: 5, amount: 2},   // waits for it
	}
	for i := range list {
		t := &list[i]
		t.id = fmt.Sprintf("019b0000-0000-7%03d-8000-%012d", i%2, i+1) // of either shard
		operation := func(service, payload, key string) string {
			return fmt.Sprintf(`{"service":%q,"payload":%s,"locks":[{"key":%q}]}`, service, payload, key)
		}
		ops := []string{
			operation("book", fmt.Sprintf(`{"transfer":%q,"account":%d,"amount":%d}`, t.id, t.account, t.amount), fmt.Sprint("accounts/", t.account)),
			operation("pg", fmt.Sprintf(`{"statements":[{"sql":"INSERT INTO transfer VALUES ($1, $2)","args":[%q,%d]}]}`, t.id, t.amount), "transfer/"+t.id),
		}
		if t.gate != "" {
			ops = append(ops, operation("gate", "{}", t.id))
		}
		t.body = fmt.Sprintf(`{"id":%q,"timeout":"10m","wait":"none","operations":[%s]}`, t.id, strings.Join(ops, ","))
		if i == interactive {
			t.body = fmt.Sprintf(`{"step":1,"operations":[%s]}`, strings.Join(ops, ","))
		}
	}
	return list
}()

const interactive = 5 // of storedTxns

// hasEnded reports whether it is forgotten one day.
func (s *storedTxn) hasEnded() bool { return s.state == "committed" || s.state == "aborted" }

// TestStored: what a release stored is whole for this source. What had ended is
// known, what was open goes on with the branches that services and databases have
// prepared, and nothing is executed twice.
func TestStored(t *testing.T) {
	t.Parallel()
	eachRelease(t, nil, openStored)
}

func openStored(t *testing.T, r *release) {
	if *makeStored == r.commit {
		makeStore(t, r)
	}
	for _, from := range []string{"directory", "backup"} {
		t.Run(from, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
			defer cancel()
			dir := t.TempDir()
			if out, err := exec.CommandContext(ctx, "tar", "-xzf", r.stored(), "-C", dir).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			data := filepath.Join(dir, "coordinator")
			if from == "backup" {
				data = filepath.Join(dir, "restored")
				readBackup(t, filepath.Join(dir, "cluster.backup"))
				out, err := exec.CommandContext(ctx, build(t), "restore", "--from", filepath.Join(dir, "cluster.backup"), "--data", data, "--node", "node-1").CombinedOutput()
				if err != nil {
					t.Fatalf("%v\n%s", err, out)
				}
			}
			openStore(ctx, t, dir, data)
		})
	}
}

// readBackup looks for every transaction in the file itself, which does not forget.
func readBackup(t *testing.T, file string) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r, err := backup.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	states := map[string]string{}
	for shard := range r.Header().Shards {
		part, err := r.Next()
		if err != nil {
			t.Fatal(err)
		}
		state, err := txn.Restore(shard, r.Header().Shards, part)
		if err != nil {
			t.Fatal(err)
		}
		for i := range storedTxns {
			id, err := txnid.Parse(storedTxns[i].id)
			if err != nil {
				t.Fatal(err)
			}
			if found := state.Get(id); found != nil {
				states[storedTxns[i].id] = found.Status.String()
			}
		}
	}
	for i := range storedTxns {
		want := strings.Replace(storedTxns[i].state, "hazard", "committed", 1)
		if got := states[storedTxns[i].id]; got != want {
			t.Errorf("the backup has transaction %s as %q, want %q", storedTxns[i].id, got, want)
		}
	}
}

func openStore(ctx context.Context, t *testing.T, dir, data string) {
	t.Helper()
	member := storedMember(t, data)
	proc := serve(ctx, t, build(t), data, "--peer", porttest.Address(t))
	if cluster, err := proc.Get(ctx, "/v1/cluster"); err != nil || !bytes.Contains(cluster, []byte(member)) {
		t.Errorf("member %s is not in %s, %v", member, cluster, err)
	}
	for i := range storedTxns {
		s := &storedTxns[i]
		if !s.hasEnded() {
			awaitState(ctx, t, proc, s, s.state)
			continue
		}
		// By now the time may be over in which it is known how it ended. It does not run again.
		status, again := request(ctx, t, http.MethodPost, proc.URL+"/v1/transactions", s.body)
		if (status != http.StatusOK || !strings.Contains(again, `"state":"`+s.state+`"`)) && (status != http.StatusGone || !strings.Contains(again, "ID_EXPIRED")) {
			t.Errorf("the request that had %s, sent again: status %d, %s", s.state, status, again)
		}
	}

	// The participants come back at other addresses, with what they had stored.
	script, err := os.ReadFile(filepath.Join(dir, "agent.sql"))
	if err != nil {
		t.Fatal(err)
	}
	server := pgtest.Start(t)
	if err := server.SQL(ctx, "postgres", "CREATE DATABASE bank"); err != nil {
		t.Fatal(err)
	}
	if err := server.SQL(ctx, "bank", strings.Split(string(script), prepares)...); err != nil {
		t.Fatal(err)
	}
	services := storedServices(t, dir, server, proc)
	for _, s := range services {
		s.start(t, build(t))
		t.Cleanup(s.kill)
	}
	gate := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/prepare") {
			_, _ = io.WriteString(w, `{"vote":"yes"}`) // who called may be gone
		}
	}))
	t.Cleanup(gate.Close)
	putService(ctx, t, proc, "gate", gate.URL)

	post(ctx, t, proc, "/v1/transactions/"+storedTxns[interactive].id+"/commit", `{}`)
	var want []string
	for i := range storedTxns {
		s := &storedTxns[i]
		switch s.state {
		case "hazard":
			awaitState(ctx, t, proc, s, "hazard")
			post(ctx, t, proc, "/v1/transactions/"+s.id+"/resolve", `{"note":"looked at"}`)
		case "aborted":
			continue
		case "committed":
		default:
			awaitState(ctx, t, proc, s, "committed")
		}
		want = append(want, fmt.Sprintf("%s|%d", s.id, s.amount))
	}
	if err := proc.Settled(ctx); err != nil {
		t.Error(err)
	}
	slices.Sort(want)
	rows, err := server.Query(ctx, "bank", "SELECT id, amount FROM transfer ORDER BY id")
	if err != nil || !slices.Equal(strings.Fields(rows), want) {
		t.Errorf("the database has\n%s, %v, want\n%s", rows, err, strings.Join(want, "\n"))
	}
	services["book"].kill() // its file is read below
	if rows := bookRows(ctx, t, filepath.Join(dir, "book.db"), "SELECT transfer || '|' || amount FROM entry ORDER BY transfer"); !slices.Equal(rows, want) {
		t.Errorf("the book has\n%s, want\n%s", strings.Join(rows, "\n"), strings.Join(want, "\n"))
	}
	if rows := bookRows(ctx, t, filepath.Join(dir, "book.db"), "SELECT id || '|' || balance FROM account ORDER BY id LIMIT 5"); !slices.Equal(rows, []string{"1|95", "2|103", "3|93", "4|91", "5|91"}) {
		t.Errorf("the accounts hold %v", rows)
	}
}

// storedMember is the only member that a directory knows of; "": none.
func storedMember(t *testing.T, data string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(data, "members.json"))
	if errors.Is(err, os.ErrNotExist) { // not yet, or restored
		return ""
	}
	var list []txn.Member
	if err == nil {
		err = json.Unmarshal(content, &list)
	}
	if err != nil || len(list) != 1 {
		t.Fatalf("members.json: %s, %v", content, err)
	}
	return list[0].ID
}

// prepares divides the script of the database: what was committed, and a branch that is
// prepared.
const prepares = "-- a prepared branch\n"

func makeStore(t *testing.T, r *release) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	dir := t.TempDir()
	old, peer := must(t, r.assent), porttest.Address(t)
	proc := serve(ctx, t, old, filepath.Join(dir, "coordinator"), "--shards", "2", "--snapshot-bytes", "1MiB", "--peer", peer, "--cluster", "node-1="+peer)
	server := pgtest.Start(t)
	if err := server.SQL(ctx, "postgres", "CREATE DATABASE bank"); err != nil {
		t.Fatal(err)
	}
	if err := server.SQL(ctx, "bank", "CREATE TABLE transfer (id text PRIMARY KEY, amount bigint NOT NULL)"); err != nil {
		t.Fatal(err)
	}
	services := storedServices(t, dir, server, proc)
	for _, s := range services {
		s.start(t, old)
		t.Cleanup(s.kill)
	}
	gate := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var call struct{ Transaction string }
		_ = json.NewDecoder(r.Body).Decode(&call) // the release writes it well
		does := ""
		for i := range storedTxns {
			if storedTxns[i].id == call.Transaction {
				does = storedTxns[i].gate
			}
		}
		switch prepare := strings.HasSuffix(r.URL.Path, "/prepare"); {
		case prepare && does == "silent", !prepare && does == "doubt":
			w.WriteHeader(http.StatusServiceUnavailable)
		case prepare:
			_, _ = io.WriteString(w, `{"vote":"yes"}`) // who called may be gone
		case does == "lost":
			w.WriteHeader(http.StatusNotFound)
			_, _ = io.WriteString(w, `{"outcome":"unknown"}`)
		}
	}))
	t.Cleanup(gate.Close)
	putService(ctx, t, proc, "gate", gate.URL)
	registered(ctx, t, proc, []string{"book", "pg"})

	// Enough for a snapshot in each shard; what matters is in the log behind it.
	for i := range 4 {
		id := fmt.Sprintf("019b0000-0000-7%03d-8000-%012d", i%2, 100+i)
		post(ctx, t, proc, "/v1/transactions", fmt.Sprintf(`{"id":%q,"wait":"completed","operations":[{"service":"gate","payload":%q}]}`, id, strings.Repeat("x", 900<<10)))
	}
	for i := range storedTxns {
		s := &storedTxns[i]
		if i == interactive {
			post(ctx, t, proc, "/v1/transactions:begin", fmt.Sprintf(`{"id":%q,"timeout":"1h","idle_timeout":"10m"}`, s.id))
			post(ctx, t, proc, "/v1/transactions/"+s.id+"/operations", s.body)
		} else {
			post(ctx, t, proc, "/v1/transactions", s.body)
		}
		awaitState(ctx, t, proc, s, s.state)
		for s.gate != "" { // the other two have done what they can
			body, err := proc.Get(ctx, "/v1/transactions/"+s.id)
			if err != nil {
				t.Fatal(err)
			}
			if bytes.Count(body, []byte(`"state":"prepared"`))+bytes.Count(body, []byte(`"state":"committed"`)) >= 2 {
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	for name, s := range services {
		s.kill()
		putService(ctx, t, proc, name, "http://127.0.0.1:1") // nobody is to be called by who opens the store
	}
	putService(ctx, t, proc, "gate", "http://127.0.0.1:1")
	for storedMember(t, proc.Data) == "" { // it writes down its members after a while
		time.Sleep(10 * time.Millisecond)
	}
	if out, err := exec.CommandContext(ctx, old, "backup", "--url", proc.URL, "--out", filepath.Join(dir, "cluster.backup")).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	proc.Kill()

	if rows := bookRows(ctx, t, filepath.Join(dir, "book.db"), "PRAGMA wal_checkpoint(TRUNCATE)"); len(rows) != 1 || rows[0] != "0" {
		t.Fatal("the book's log was not written back: ", rows)
	}
	if err := os.WriteFile(filepath.Join(dir, "agent.sql"), []byte(dumpPrepared(ctx, t, server)), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Dir(r.stored()), 0o755); err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(ctx, "tar", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=2026-01-01", "-C", dir, "-czf", r.stored(),
		"agent.sql", "book.db", "cluster.backup", "coordinator").CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// dumpPrepared is a script that makes the tables and the prepared branches of a database
// again. A dump does not have those: so each is committed, and what the next dump has more
// was in it.
func dumpPrepared(ctx context.Context, t *testing.T, server *pgtest.Cluster) string {
	t.Helper()
	dump := func() []string {
		out, err := exec.CommandContext(ctx, "pg_dump", "--inserts", "--no-owner", "--dbname", server.DSN("bank")).Output()
		if err != nil {
			t.Fatal("pg_dump: ", err)
		}
		return slices.DeleteFunc(strings.SplitAfter(string(out), "\n"), func(line string) bool {
			return line == "\n" || strings.HasPrefix(line, "--") || strings.HasPrefix(line, `\`) // comments, and commands to psql alone
		})
	}
	before := dump()
	script := strings.Join(before, "")
	gids, err := server.Query(ctx, "bank", "SELECT gid FROM pg_prepared_xacts ORDER BY gid")
	if err != nil || gids == "" {
		t.Fatalf("prepared branches: %q, %v", gids, err)
	}
	for gid := range strings.FieldsSeq(gids) {
		if err := server.SQL(ctx, "bank", "COMMIT PREPARED '"+gid+"'"); err != nil {
			t.Fatal(err)
		}
		after := dump()
		script += prepares + "BEGIN;\n"
		for _, line := range after {
			if !slices.Contains(before, line) {
				script += line
			}
		}
		script += "PREPARE TRANSACTION '" + gid + "';\n"
		before = after
	}
	return script
}

// storedServices are the two that keep something.
func storedServices(t *testing.T, dir string, server *pgtest.Cluster, proc *serveproc.Process) map[string]*child {
	t.Helper()
	return map[string]*child{
		"pg": pgAgent(t, "pg", filepath.Join(dir, "pg.log"), server, proc.URL),
		"book": {
			log:  filepath.Join(dir, "book.log"),
			args: []string{"ledger", "--name", "book", "--dir", dir, "--listen", porttest.Address(t), "--coordinator", proc.URL},
		},
	}
}

// awaitState waits until a transaction is in a state; "hazard" is one that committed.
func awaitState(ctx context.Context, t *testing.T, proc *serveproc.Process, s *storedTxn, want string) {
	t.Helper()
	for {
		body, err := proc.Get(ctx, "/v1/transactions/"+s.id)
		var now struct {
			State  string
			Hazard bool
		}
		if err == nil {
			err = json.Unmarshal(body, &now)
		}
		if now.Hazard && now.State == "committed" {
			now.State = "hazard"
		}
		if err == nil && now.State == want {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("transaction %s was %s and is to be %s: %s, %v", s.id, s.state, want, body, err)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func putService(ctx context.Context, t *testing.T, proc *serveproc.Process, name, url string) {
	t.Helper()
	capabilities := `"tombstone"`
	if name != "gate" {
		capabilities = `"one_phase","read_only","list_in_doubt","tombstone"`
	}
	must200(ctx, t, http.MethodPut, proc.URL+"/v1/services/"+name,
		fmt.Sprintf(`{"http":{"prepare":"%[1]s/prepare","commit":"%[1]s/commit","rollback":"%[1]s/rollback"},"capabilities":[%[2]s]}`, url, capabilities))
}

func post(ctx context.Context, t *testing.T, proc *serveproc.Process, path, body string) string {
	t.Helper()
	return must200(ctx, t, http.MethodPost, proc.URL+path, body)
}

func must200(ctx context.Context, t *testing.T, method, url, body string) string {
	t.Helper()
	status, answer := request(ctx, t, method, url, body)
	if status != http.StatusOK {
		t.Fatalf("%s %s: status %d, %s", method, url, status, answer)
	}
	return answer
}

func request(ctx context.Context, t *testing.T, method, url, body string) (status int, answer string) {
	t.Helper()
	return requestBy(ctx, t, &http.Transport{}, method, url, body)
}

func requestBy(ctx context.Context, t *testing.T, transport http.RoundTripper, method, url, body string) (status int, answer string) {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Close = true
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(raw)
}

// bookRows are the first column of what a query finds in a SQLite file.
func bookRows(ctx context.Context, t *testing.T, file, query string) (list []string) {
	t.Helper()
	db, err := sql.Open("sqlite", file)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	rows, err := db.QueryContext(ctx, query)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		t.Fatal(err)
	}
	for rows.Next() {
		values := make([]any, len(columns))
		for i := range values {
			values[i] = new(sql.RawBytes)
		}
		if err := rows.Scan(values...); err != nil {
			t.Fatal(err)
		}
		list = append(list, string(*values[0].(*sql.RawBytes)))
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return list
}
