//go:build integration

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/test/support/check"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/porttest"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

var historySeconds = flag.Float64("history.seconds", 6, "how long each of TestHistoriesAreStrictlySerializable runs")

// listService builds list operations for one kind of service, and parses their results.
type listService interface {
	appendTo(key string, value int64) any
	list(key string) any
	parse(result json.RawMessage) ([]int64, error)
}

// onLedger keeps lists in an SDK participant.
type onLedger struct{}

func (onLedger) appendTo(key string, value int64) any {
	return ledger.Operation{Op: "append", Key: key, Value: value}
}
func (onLedger) list(key string) any { return ledger.Operation{Op: "list", Key: key} }
func (onLedger) parse(result json.RawMessage) ([]int64, error) {
	var l ledger.List
	err := json.Unmarshal(result, &l)
	return l.Values, err
}

// onPostgres keeps lists in a table behind an agent.
type onPostgres struct{}

func (onPostgres) appendTo(key string, value int64) any {
	return statement("INSERT INTO item (key, value) VALUES ($1, $2)", key, value)
}

func (onPostgres) list(key string) any {
	return statement("SELECT coalesce(string_agg(value::text, ',' ORDER BY n), '') AS list FROM item WHERE key = $1", key)
}

func (onPostgres) parse(result json.RawMessage) (values []int64, err error) {
	_, rest, found := bytes.Cut(result, []byte(`"list":"`))
	text, _, ended := bytes.Cut(rest, []byte(`"`))
	if !found || !ended {
		return nil, fmt.Errorf("no list in %s", result)
	}
	err = json.Unmarshal(fmt.Appendf(nil, "[%s]", text), &values)
	return values, err
}

func statement(sql string, args ...any) any {
	return map[string]any{"statements": []any{map[string]any{"sql": sql, "args": args}}}
}

// history runs clients that append and read in transactions, and records their responses.
type history struct {
	client   *assent.Client
	services map[string]listService
	names    []string
	locks    bool            // off: a planted bug
	declared bool            // the services declare their locks, and clients name no keys
	whole    bool            // use one-shot transactions, because an open branch locks a whole SQLite database
	mixed    bool            // make every third transaction one-shot
	alone    map[string]bool // services used only in one-shot transactions
	prefix   string          // of keys
	check.Recorder
	values  atomic.Int64
	process atomic.Int64
	salt    atomic.Int64
	done    atomic.Int64
}

const historyKeys = 3 // of each service

func (h *history) key(service string, n int) string {
	return fmt.Sprintf("%s/%sk%d", service, h.prefix, n)
}

// atOnce reports whether the operations need a one-shot transaction.
func (h *history) atOnce(mops []check.Mop) bool {
	return slices.ContainsFunc(mops, func(m check.Mop) bool {
		service, _, _ := strings.Cut(m.Key, "/")
		return h.alone[service]
	})
}

func (h *history) lock(key string, mode assent.Mode) []assent.Lock {
	if h.declared {
		return nil
	}
	if !h.locks { // a key that no other transaction locks
		key = fmt.Sprintf("%s/%d", key, h.salt.Add(1))
	}
	return []assent.Lock{{Key: key, Mode: mode}}
}

func (h *history) clients(ctx context.Context, t *testing.T, n int) {
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			process := int(h.process.Add(1))
			for ctx.Err() == nil {
				var mops []check.Mop
				for range 1 + rand.IntN(4) {
					name := h.names[rand.IntN(len(h.names))]
					mops = append(mops, check.Mop{Append: rand.IntN(2) == 0, Key: h.key(name, rand.IntN(historyKeys))})
				}
				if err := h.transaction(t.Context(), process, mops); err != nil {
					t.Error(err)
					return
				}
				process = int(h.process.Add(1)) // after an unknown outcome, the client continues as a new process
			}
		})
	}
	all.Wait()
}

// transaction runs a transaction and records each attempt.
func (h *history) transaction(ctx context.Context, process int, mops []check.Mop) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if h.whole || h.mixed && rand.IntN(3) == 0 || h.atOnce(mops) {
		return h.submit(ctx, process, mops)
	}
	tries := 0
	err := h.client.Run(ctx, func(ctx context.Context, tx *assent.Tx) error {
		if tries++; tries > 1 {
			h.End(process, check.Aborted, nil)
		}
		for i := range mops {
			mops[i].List = nil
			if mops[i].Append {
				mops[i].Value = h.values.Add(1)
			}
		}
		h.Begin(process, mops)
		for i := range mops {
			if err := h.operation(ctx, tx, &mops[i]); err != nil {
				return err
			}
		}
		return nil
	}, assent.WithTries(100), assent.WithTimeout(10*time.Second), assent.WithIdleTimeout(5*time.Second))
	var unknown *assent.UnknownOutcomeError
	var aborted *assent.AbortedError
	switch {
	case err == nil:
		h.done.Add(1)
		h.End(process, check.Committed, mops)
	case errors.As(err, &unknown):
		h.End(process, check.Unknown, nil)
	case errors.As(err, &aborted), errors.Is(err, context.DeadlineExceeded), isOverloaded(err):
		if tries > 0 { // the previous attempt did not request a commit, or the commit was rejected
			h.End(process, check.Aborted, nil)
		}
	default:
		return err
	}
	return nil
}

// isOverloaded reports whether admission control has rejected the work, as it may on a slow machine.
// Such work must have no effect, so the checker treats it as aborted.
func isOverloaded(err error) bool {
	rejection, rejected := errors.AsType[*assent.Error](err)
	return rejected && rejection.Reason == assent.ReasonOverloaded
}

// submit runs a one-shot transaction. Results are best effort, and without them its reads are
// unknown.
func (h *history) submit(ctx context.Context, process int, mops []check.Mop) error {
	s := assent.Submission{Completed: true, Timeout: 5 * time.Second}
	for i := range mops {
		m := &mops[i]
		service, key, _ := strings.Cut(m.Key, "/")
		op := assent.Operation{Service: service, Payload: h.services[service].list(key), Locks: h.lock(key, assent.ModeShared)}
		if m.Append {
			m.Value = h.values.Add(1)
			op.Payload, op.Locks = h.services[service].appendTo(key, m.Value), h.lock(key, assent.ModeExclusive)
		}
		s.Operations = append(s.Operations, op)
	}
	h.Begin(process, mops)
	r, err := h.client.Submit(ctx, s)
	var unknown *assent.UnknownOutcomeError
	var aborted *assent.AbortedError
	switch {
	case errors.As(err, &unknown):
		h.End(process, check.Unknown, nil)
		return nil
	case errors.As(err, &aborted), isOverloaded(err):
		h.End(process, check.Aborted, nil)
		return nil
	case err != nil:
		return err
	}
	taken := map[string]int{}
	for i := range mops {
		service, _, _ := strings.Cut(mops[i].Key, "/")
		var results []json.RawMessage
		for _, b := range r.Branches {
			if b.Service == service {
				results = b.RawResults
			}
		}
		n := taken[service]
		taken[service]++
		if n >= len(results) {
			h.End(process, check.Unknown, nil)
			return nil
		}
		if !mops[i].Append {
			if mops[i].List, err = h.services[service].parse(results[n]); err != nil {
				return err
			}
		}
	}
	h.done.Add(1)
	h.End(process, check.Committed, mops)
	return nil
}

func (h *history) operation(ctx context.Context, tx *assent.Tx, m *check.Mop) error {
	service, key, _ := strings.Cut(m.Key, "/")
	s := h.services[service]
	if m.Append {
		_, err := tx.Now(ctx, service, s.appendTo(key, m.Value), h.lock(key, assent.ModeExclusive)...)
		return err
	}
	mode := assent.ModeShared
	if rand.IntN(3) == 0 {
		mode = assent.ModeUpdate
	}
	result, err := tx.Now(ctx, service, s.list(key), h.lock(key, mode)...)
	if err != nil {
		return err
	}
	m.List, err = s.parse(result)
	return err
}

// judge reads every list once more, in one transaction, and checks the history.
func (h *history) judge(t *testing.T) []check.Anomaly {
	t.Helper()
	var all []check.Mop
	for _, name := range h.names {
		for k := range historyKeys {
			all = append(all, check.Mop{Key: h.key(name, k)})
		}
	}
	var events []check.Event
	var txns []check.Txn
	committed := false
	for try := 1; !committed; try++ { // without it, appends that were lost at the end go unseen
		if try > 50 {
			t.Fatal("the final read did not commit")
		}
		process := int(h.process.Add(1))
		if err := h.transaction(t.Context(), process, all); err != nil {
			t.Fatal(err)
		}
		events = h.Events()
		var err error
		if txns, err = check.Pair(events); err != nil {
			t.Fatal(err)
		}
		committed = slices.ContainsFunc(txns, func(x check.Txn) bool { return x.Process == process && x.Status == check.Committed })
	}
	found := check.Check(txns, check.StrictSerializable)
	t.Logf("%d of %d attempts committed, %d anomalies", h.done.Load(), len(txns), len(found))
	if h.locks && len(found) > 0 {
		f, err := os.Create(filepath.Join(os.TempDir(), "assent-history.json"))
		if err == nil {
			err = errors.Join(check.Write(f, events), f.Close())
		}
		t.Logf("the history is in %s: %v", f.Name(), err)
	}
	return found
}

// Client histories must be strictly serializable whichever process is killed. The lists are in
// two SDK services on SQLite (one-shot) or PostgreSQL (interactive), or in two PostgreSQL
// servers behind agents. With ineffective locks, the checker must find anomalies.
func TestHistoriesAreStrictlySerializable(t *testing.T) {
	binary := build(t)
	for _, c := range []struct {
		locks                     bool
		shards, shardsForDatabase string
	}{{true, "3", "2"}, {true, "1", ""}, {false, "1", "1"}} {
		locks := c.locks
		ofTheSDK := func(t *testing.T, h *history, more ...[]string) {
			dir := t.TempDir()
			proc, err := serveproc.New(binary, filepath.Join(dir, "coordinator"), "--shards", c.shards)
			if err != nil {
				t.Fatal(err)
			}
			h.locks, h.names, h.services = locks, []string{"a", "b"}, map[string]listService{"a": onLedger{}, "b": onLedger{}}
			var services []*child
			var kill []func()
			for i, name := range h.names {
				s := &child{
					log:  filepath.Join(dir, name+".log"),
					args: []string{"ledger", "--name", name, "--dir", dir, "--listen", porttest.Address(t), "--coordinator", proc.URL},
				}
				if i < len(more) {
					s.args = append(s.args, more[i]...)
				}
				services = append(services, s)
				kill = append(kill, func() { s.kill(); s.start(t, binary) })
			}
			h.run(t, proc, binary, services, kill)
		}
		t.Run(fmt.Sprintf("services, shards=%s, locks=%t", c.shards, locks), func(t *testing.T) {
			ofTheSDK(t, &history{whole: true})
		})
		t.Run(fmt.Sprintf("services by steps, shards=%s, locks=%t", c.shards, locks), func(t *testing.T) {
			ofTheSDK(t, &history{mixed: true}, []string{"--dsn", pgtest.Start(t).DSN("postgres")}, []string{"--dsn", pgtest.Start(t).DSN("postgres")})
		})
		if c.shardsForDatabase == "" {
			continue
		}
		t.Run(fmt.Sprintf("PostgreSQL, shards=%s, locks=%t", c.shardsForDatabase, locks), func(t *testing.T) {
			h, servers, proc := listsInPostgres(t, binary, c.shardsForDatabase)
			h.locks = locks
			var kill []func()
			for _, s := range servers {
				kill = append(kill, func() {
					s.Kill()
					if err := s.Restart(); err != nil {
						t.Error(err)
					}
				})
			}
			h.run(t, proc, binary, nil, kill)
			nothingPrepared(t, servers)
		})
	}
}

// listsInPostgres starts two servers with lists, behind agents in the coordinator's process.
func listsInPostgres(t *testing.T, binary, shards string) (*history, []*pgtest.Cluster, *serveproc.Process) {
	t.Helper()
	dir := t.TempDir()
	h := &history{locks: true, services: map[string]listService{"a": onPostgres{}, "b": onPostgres{}}, names: []string{"a", "b"}}
	var servers []*pgtest.Cluster
	config := "agents:\n"
	for _, name := range h.names {
		s := pgtest.Start(t)
		if err := s.SQL(t.Context(), "postgres", "CREATE TABLE item (n bigserial PRIMARY KEY, key text NOT NULL, value bigint NOT NULL)"); err != nil {
			t.Fatal(err)
		}
		config += fmt.Sprintf("  - postgres:\n      service: %s\n      dsn: %q\n      allow-sql: true\n      isolation: serializable\n      listen: %s\n      sweep-interval: 1s\n      orphan-after: 2s\n",
			name, s.DSN("postgres"), porttest.Address(t))
		servers = append(servers, s)
	}
	file := filepath.Join(dir, "assent.yaml")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	proc, err := serveproc.New(binary, filepath.Join(dir, "coordinator"), "--config", file, "--shards", shards)
	if err != nil {
		t.Fatal(err)
	}
	return h, servers, proc
}

func nothingPrepared(t *testing.T, servers []*pgtest.Cluster) {
	t.Helper()
	for _, s := range servers {
		var left string
		var err error
		for end := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
			if left, err = s.Query(t.Context(), "postgres", "SELECT gid FROM pg_prepared_xacts"); err == nil && left == "" || time.Now().After(end) {
				break
			}
		}
		if err != nil || left != "" {
			t.Errorf("left prepared: %q, %v", left, err)
		}
	}
}

// Under load, the coordinator kills itself before and after every record and call of
// interactive transactions and cross-shard locks. The history must be strictly serializable,
// and nothing may stay open.
func TestKillAtEveryStepKeepsHistorySerializable(t *testing.T) {
	t.Parallel()
	h, servers, proc := listsInPostgres(t, build(t), "3")
	h.mixed = true
	t.Cleanup(proc.Kill)
	client, err := assent.New(assent.Config{Endpoints: []string{proc.URL}})
	if err != nil {
		t.Fatal(err)
	}
	h.client = client
	defer client.Close()
	if err := proc.Start(t.Context()); err != nil { // its agents register by themselves, some moments later
		t.Fatal(err)
	}
	registered(t.Context(), t, proc, h.names)
	proc.Kill()
	var points []string
	for _, kind := range []string{"OPEN", "ENLIST", "SEAL", "CLAIM", "LOCKED", "YIELD", "RELEASE"} {
		for _, stage := range []string{"before-append", "after-apply", "after-append"} {
			points = append(points, stage+":"+kind)
		}
	}
	points = append(points, "before-call:execute", "after-call:execute")
	for round := range *rounds {
		for i, point := range points {
			t.Run(fmt.Sprintf("%s/%d", point, round), func(t *testing.T) {
				minute := func() context.Context { // each stage has its own timeout
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					t.Cleanup(cancel)
					return ctx
				}
				if err := proc.Launch(fmt.Sprintf("ASSENT_FAILPOINT=%s@%d", point, 1+(i+round*7)%5)); err != nil {
					t.Fatal(err)
				}
				h.whole = strings.HasSuffix(point, ":YIELD") // only whole submissions yield, and in a mixed load they rarely do
				load, stop := context.WithCancel(t.Context())
				defer stop()
				var running sync.WaitGroup
				running.Go(func() { h.clients(load, t, 6) })
				select {
				case <-proc.Exited():
				case <-time.After(5 * time.Minute): // some points need a rare conflict
					t.Errorf("%s was never reached; %d transactions committed", point, h.done.Load())
				}
				proc.Kill()
				expectRecorded(t, proc, preparedInPostgres(minute(), t, servers...))
				if err := proc.Start(minute()); err != nil {
					t.Error(err)
				}
				before, working := h.done.Load(), minute()
				for h.done.Load() < before+10 && working.Err() == nil {
					time.Sleep(5 * time.Millisecond)
				}
				if done := h.done.Load() - before; done < 10 {
					t.Errorf("%d transactions committed after the restart", done)
				}
				stop()
				running.Wait()
				if err := proc.Settled(minute()); err != nil {
					t.Error(err)
				}
				proc.Kill()
			})
			if t.Failed() {
				return
			}
		}
	}
	if err := proc.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if names := instanceNames(t.Context(), proc, "a"); len(names) != 1 {
		t.Errorf("the coordinator still calls addresses that the agent has released: %q", names)
	}
	for _, a := range h.judge(t) {
		t.Errorf("%s: %s", a.Kind, a.Text)
	}
	if err := proc.Settled(t.Context()); err != nil {
		t.Error(err)
	}
	nothingPrepared(t, servers)
}

// run runs clients while processes are killed repeatedly. A run without locks needs no kills.
func (h *history) run(t *testing.T, proc *serveproc.Process, binary string, services []*child, kill []func()) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	t.Cleanup(proc.Kill)
	if err := proc.Start(ctx); err != nil {
		t.Fatal(err)
	}
	for _, s := range services {
		s.start(t, binary)
		t.Cleanup(s.kill)
	}
	registered(ctx, t, proc, h.names)
	client, err := assent.New(assent.Config{Endpoints: []string{proc.URL}})
	if err != nil {
		t.Fatal(err)
	}
	h.client = client
	defer client.Close()
	// Run for the configured time, and longer if a slow machine has produced too few
	// transactions.
	end, convicted := time.Now().Add(time.Duration(*historySeconds*float64(time.Second))), false
	goOn := func() bool {
		enough := h.done.Load() >= 20 && time.Now().After(end)
		if !h.locks {
			enough = convicted
		}
		return !enough && ctx.Err() == nil && !t.Failed()
	}
	load, stop := context.WithCancel(ctx)
	defer stop()
	var running sync.WaitGroup
	running.Go(func() { h.clients(load, t, 6) })
	kills := 0
	kill = append(kill, func() {
		proc.Kill()
		if err := proc.Start(ctx); err != nil {
			t.Error(err)
		}
	})
	for ; h.locks && goOn(); kills++ {
		before := h.done.Load()
		for h.done.Load() < before+5 && goOn() {
			time.Sleep(10 * time.Millisecond)
		}
		kill[kills%len(kill)]()
	}
	for goOn() { // without locks
		time.Sleep(200 * time.Millisecond)
		txns, err := check.Pair(h.Events())
		if err != nil {
			t.Error(err)
			break
		}
		convicted = len(check.Check(txns, check.StrictSerializable)) > 0
	}
	stop()
	running.Wait()
	found := h.judge(t)
	if err := proc.Settled(ctx); err != nil {
		t.Error(err)
	}
	switch {
	case !h.locks && len(found) == 0:
		t.Errorf("%d transactions without locks, and nothing was found", h.done.Load())
	case !h.locks:
		t.Logf("without locks: %s: %s", found[0].Kind, found[0].Text)
	case h.done.Load() < 20:
		t.Errorf("inconclusive: only %d transactions during %d kills", h.done.Load(), kills)
	default:
		t.Logf("%d kills", kills)
		for _, a := range found {
			t.Errorf("%s: %s", a.Kind, a.Text)
		}
	}
}
