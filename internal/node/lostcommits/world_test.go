package lostcommits

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/assent-tx/assent/internal/core/txn"
	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/node/schedule"
	"github.com/assent-tx/assent/internal/protocol/evidence"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

const shards = 2

// database is one run of a server. Without a run, its service has only the ordinary status call.
type database struct {
	hangs      bool
	run        string
	rows       map[string]rm.Outcome
	watermarks []evidence.Watermark
	marks      []evidence.Mark // nil if the agent cannot list them
	usesJoint  bool
}

// world is a coordinator with the service "db", on a real registry and a fake clock.
type world struct {
	t        *testing.T
	verifier *Verifier
	stop     func()

	mu          sync.Mutex // held by the test, except while time passes
	state       *txn.State
	history     [shards][]wire.Transaction
	coverage    wire.Coverage
	watermarkMs uint64
	instances   map[string]*database // nil if the instance is down
	restore     Restore
	searches    int
	onSearch    func()

	inQuestion, listFails, grown bool
}

// inWorld runs a test whose service has two instances on a verified database.
func inWorld(t *testing.T, test func(w *world, db *database)) {
	t.Helper()
	bubble.Test(t, func(t *testing.T) {
		db := &database{run: "a", rows: map[string]rm.Outcome{}}
		w := &world{t: t, state: txn.New(0, shards), onSearch: func() {}}
		w.use(db, db)
		w.apply(txn.AppendLevel(nil, txn.LevelLostCommits))
		w.register("one")
		w.register("two")
		w.start()
		w.verifier.Notify("db")
		w.mu.Lock()
		defer w.unlocked(func() { w.stop() })
		w.pass(time.Second)
		w.expect("a")
		test(w, db)
	})
}

func (w *world) start() {
	w.verifier = New(w, slog.New(slog.DiscardHandler))
	stop := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { w.verifier.Run(stop) })
	w.stop = func() {
		close(stop)
		running.Wait()
	}
}

// restart keeps only what a snapshot has.
func (w *world) restart() {
	w.unlocked(w.stop)
	var snapshot []byte
	err := w.state.Capture().Write(func(b []byte) error {
		snapshot = append(snapshot, b...)
		return nil
	})
	if err == nil {
		w.state, err = txn.Restore(0, shards, snapshot)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	w.start()
}

func (w *world) unlocked(f func()) {
	w.mu.Unlock()
	defer w.mu.Lock()
	f()
	synctest.Wait()
}

func (w *world) pass(d time.Duration) { w.unlocked(func() { time.Sleep(d) }) }

func (w *world) use(one, two *database) { w.instances = map[string]*database{"one": one, "two": two} }

func (w *world) register(instance string) {
	url := "http://" + instance + ".test"
	w.apply(txn.AppendPutService(nil, &txn.Service{Name: "db", Instance: instance, CommitURL: url, StatusURL: url}))
}

func (w *world) apply(command []byte) {
	entry := slices.Concat(make([]byte, txn.HeaderBytes), command)
	txn.PutHeader(entry, 1, uint64(time.Now().UnixMilli()))
	if err := w.state.Apply(w.state.Applied()+1, 1, entry, new([]txn.Effect)); err != nil {
		w.t.Error(err)
	}
}

// add adds a committed transaction to the history. The result is valid until the next call.
func (w *world) add() *wire.Transaction {
	n := len(w.history[0]) + len(w.history[1])
	random := [10]byte{1: byte(n % shards)}
	binary.BigEndian.PutUint32(random[6:], uint32(n))
	list := &w.history[n%shards]
	*list = append(*list, wire.Transaction{
		ID: txnid.New(uint64(time.Now().UnixMilli()), random).String(), State: "committed", Decided: time.Now(),
		Branches: []wire.Branch{{Service: "other", State: "committed"}, {Service: "db", State: "committed"}},
	})
	return &(*list)[len(*list)-1]
}

func (w *world) commit(db *database, n int) (ids []string) {
	for range n {
		id := w.add().ID
		db.rows[id] = rm.OutcomeCommitted
		ids = append(ids, id)
	}
	return ids
}

// forget deletes all rows, and raises the watermarks above them.
func (w *world) forget(db *database) {
	w.watermarkMs = uint64(time.Now().UnixMilli())
	below := txnid.Floor(w.watermarkMs + 1).String()
	db.watermarks = []evidence.Watermark{{Shard: 0, Shards: shards, Below: below}, {Shard: 1, Shards: shards, Below: below}}
	clear(db.rows)
}

func (w *world) expect(run string, lost ...string) {
	w.t.Helper()
	stored := w.state.Service("db").Verification
	var got []string
	for _, id := range stored.Lost {
		got = append(got, id.String())
	}
	if stored.Run != run || !slices.Equal(got, slices.Sorted(slices.Values(lost))) {
		w.t.Fatalf("run %q with %d lost, want run %q with %d; the first are %v", stored.Run, len(got), run, len(lost), got[:min(len(got), 5)])
	}
}

func (w *world) verify() (c wire.Comparison) {
	w.unlocked(func() {
		w.verifier.Request(w.Service("db"))
		for w.verifier.Comparison("db").Running {
			time.Sleep(schedule.Tick)
		}
		c = w.verifier.Comparison("db")
	})
	return c
}

func (w *world) report() (problems []wire.DatabaseProblem, failures []wire.SweepError) {
	w.unlocked(func() { problems, failures = w.verifier.Report() })
	return problems, failures
}

func (w *world) Services() []*txn.Service { return []*txn.Service{w.Service("db")} }

func (w *world) Service(name string) *txn.Service {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state.Service(name)
}

func (w *world) InQuestion(context.Context) (services map[string]bool, complete bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return map[string]bool{"db": w.inQuestion && !w.listFails}, !w.listFails
}

func (*world) Shards() uint32 { return shards }

func (w *world) LabelShards() uint32 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.grown {
		return 1
	}
	return shards
}

func (w *world) SearchAt(_ context.Context, shard uint32, q wire.SearchQuery) (wire.SearchPart, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.searches++
	w.onSearch()
	list := w.history[shard]
	for len(list) > 0 && (list[0].ID <= q.PageToken || list[0].Decided.Before(q.Since)) {
		list = list[1:]
	}
	part := wire.SearchPart{Transactions: list, History: w.coverage}
	if len(list) > q.PageSize {
		part.Transactions, part.Through = list[:q.PageSize], list[q.PageSize-1].ID
	}
	return part, nil
}

func (w *world) HorizonAt(context.Context, uint32) (Horizon, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return Horizon{Term: 1, WatermarkMs: w.watermarkMs}, nil
}

func (w *world) Call(ctx context.Context, c *rm.Call) (rm.Result, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	db := w.instances["one"]
	if c.Only != nil {
		db = w.instances[c.Only[0]]
	}
	switch {
	case db == nil:
		return rm.Result{}, errors.New("connection refused")
	case db.hangs:
		w.unlocked(func() { <-ctx.Done() })
		return rm.Result{}, ctx.Err()
	case db.run == "" || c.Verify == nil:
		return rm.Result{Kind: rm.Known, Outcome: db.rows[c.Txn.String()]}, nil
	}
	report := &evidence.Report{Run: db.run, Watermarks: db.watermarks, Marks: db.marksAfter(c.Verify.MarksAfter)}
	report.UsesJointCommits = db.usesJoint
	for _, b := range c.Verify.Branches {
		report.Outcomes = append(report.Outcomes, db.rows[b.Transaction].String())
	}
	return rm.Result{Kind: rm.Known, Evidence: report}, nil
}

func (w *world) Record(_ context.Context, c *txn.Compared) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.apply(txn.AppendCompared(nil, c))
	return nil
}
