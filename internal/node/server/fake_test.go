package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/assent-tx/assent/internal/protocol/reason"
	"github.com/assent-tx/assent/internal/protocol/wire"
)

//tiers:slowrace
func TestMain(m *testing.M) {
	// After a rejected upload, net/http gives the client half a second to read the response.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("net/http.(*conn).closeWriteAndWait"))
}

// fake is a Coordinator that records requests and returns scripted responses, or plausible
// defaults where a function is nil.
type fake struct {
	mu          sync.Mutex
	submits     []wire.Submission
	puts        []wire.ServiceSpec
	queries     []wire.ListQuery
	notes       []string
	begins      []wire.BeginRequest
	steps       []wire.Step
	commits     []wire.WaitMode
	lockQueries []wire.LockQuery
	moves       []string // cluster administration calls
	noLeader    bool
	unstarted   bool
	brokenPart  bool
	submit      func(context.Context, wire.Submission) (wire.Transaction, error)
	rollback    func(context.Context, string) (wire.Transaction, error)
	service     func(context.Context, string) (wire.Service, error)
	ready       bool
}

const (
	someID  = "019aa1b2-c3d4-7e5f-8a6b-0123456789ab"
	otherID = "019aa1b2-c3d5-7000-8000-000000000001"
)

var someTime = time.Date(2026, 11, 23, 14, 47, 5, 120_000_000, time.UTC)

// fullTransaction has every field set.
func fullTransaction() wire.Transaction {
	return wire.Transaction{
		ID: someID, State: "aborted", OnePhase: true, Hazard: true, Restored: true, Replayed: true, Timeout: 250 * time.Millisecond,
		Abort:       &wire.Abort{Reason: reason.VotedNo, Message: "no funds", Service: "ledger-a", Retry: true},
		WaitsFor:    &wire.LockWait{Key: "ledger-a/accounts/42", Mode: "X", For: []string{otherID}},
		Interactive: true, IdleTimeout: time.Second, Age: someTime.Add(-time.Hour),
		Began: someTime, Granted: someTime.Add(time.Millisecond), Decided: someTime.Add(2 * time.Second), Ended: someTime.Add(time.Minute),
		Branches: []wire.Branch{
			{
				ID: "1", Service: "ledger-a", State: "refused", Vote: "no", Operations: 2, Attempts: 3, LastError: "connection refused",
				Hazard: "committed", Resolution: "booked back by hand", FailingSince: someTime,
				Results: [][]byte{[]byte(`{"balance":9007199254740993}`), []byte(`null`)},
			},
			{ID: "2", Service: "ledger-b", State: "not_contacted", Operations: 1},
		},
	}
}

func fullService() wire.Service {
	return wire.Service{
		ServiceSpec: wire.ServiceSpec{
			Name: "ledger-a", PrepareURL: "http://127.0.0.1:9001/prepare", CommitURL: "http://127.0.0.1:9001/commit",
			RollbackURL: "http://127.0.0.1:9001/rollback", StatusURL: "http://127.0.0.1:9001/status", ExecuteURL: "http://127.0.0.1:9001/execute",
			InDoubtURL: "http://127.0.0.1:9001/in-doubt",
			Resources:  []string{"accounts"}, Capabilities: []string{"one_phase", "read_only", "list_in_doubt", "tombstone"},
			Isolation: "participant", RequireKeys: true, LockPartitionDepth: 1, MaxInFlight: 7, PrepareTimeout: 3 * time.Second, FinishTimeout: 10 * time.Second,
		},
		Generation: 1<<63 + 1, State: "draining", OpenTransactions: 5, Registered: someTime, Updated: someTime.Add(time.Hour),
		Health: wire.ServiceHealth{FailingMessages: 2, MessagesFailingSince: someTime, MessageError: "status 422"},
	}
}

func (f *fake) Submit(ctx context.Context, s wire.Submission) (wire.Transaction, error) {
	if s.Refusal != nil { // as the real one does, unless the id is known
		return wire.Transaction{}, s.Refusal
	}
	f.mu.Lock()
	f.submits = append(f.submits, s)
	f.mu.Unlock()
	if f.submit != nil {
		return f.submit(ctx, s)
	}
	id := s.ID
	if id == "" {
		id = otherID
	}
	return wire.Transaction{ID: id, State: "committed", Began: someTime, Branches: []wire.Branch{{ID: "1", Service: s.Operations[0].Service, State: "committed", Vote: "yes"}}}, nil
}

func (f *fake) Transaction(_ context.Context, id string) (wire.Transaction, error) {
	if id == someID {
		return fullTransaction(), nil
	}
	return wire.Transaction{}, reason.New(reason.NotFound, "it may have been forgotten", "no transaction %s", id)
}

func (f *fake) Transactions(_ context.Context, q wire.ListQuery) (wire.TransactionPage, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.queries = append(f.queries, q)
	return wire.TransactionPage{Transactions: []wire.Transaction{fullTransaction()}, NextPageToken: someID}, nil
}

func (f *fake) Rollback(ctx context.Context, id string) (wire.Transaction, error) {
	if f.rollback != nil {
		return f.rollback(ctx, id)
	}
	return wire.Transaction{ID: id, State: "aborted", Abort: &wire.Abort{Reason: reason.ClientRollback, Message: "asked by the client"}, Branches: []wire.Branch{}}, nil
}

func (f *fake) Resolve(_ context.Context, id string, r wire.Resolution) (wire.Transaction, error) {
	f.mu.Lock()
	f.notes = append(f.notes, r.Note+r.AfterCommit)
	f.mu.Unlock()
	if id != someID {
		return wire.Transaction{}, reason.New(reason.NotAHazard, "nothing is to be done", "transaction %s has no open hazard", id)
	}
	return fullTransaction(), nil
}

func (f *fake) Settle(_ context.Context, id, branch string, s wire.Settlement) (wire.Transaction, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.notes = append(f.notes, fmt.Sprintf("%s/%s %+v", id, branch, s))
	t := fullTransaction()
	t.Branches[0].Settlement = &wire.Settlement{Outcome: s.Outcome, Reason: s.Reason, At: someTime}
	t.Releases = []string{"ledger-a/accounts/1"}
	return t, nil
}

func (f *fake) RetryBranch(_ context.Context, id, branch string) (wire.RetryResult, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.notes = append(f.notes, "retry "+id+"/"+branch)
	return wire.RetryResult{Transaction: fullTransaction(), Called: 1, Error: "status 500"}, nil
}

func (f *fake) RepublishMessage(ctx context.Context, id, branch string) (wire.RetryResult, error) {
	return f.RetryBranch(ctx, id, branch)
}

func (f *fake) AcceptBroker(_ context.Context, q wire.BrokerChange) (wire.Service, error) {
	s := fullService()
	s.Broker = q.Broker
	return s, nil
}

func (f *fake) ReleaseCluster(context.Context) (wire.Cluster, error) { return f.move("release") }

func (f *fake) Wake(_ context.Context, service string) (wire.WakeResult, error) {
	if service != "ledger-a" {
		return wire.WakeResult{}, reason.New(reason.NotFound, "", "no service %q", service)
	}
	return wire.WakeResult{Service: fullService(), Called: 3, Responded: 2, Error: "connection refused"}, nil
}

func (f *fake) PutService(_ context.Context, s wire.ServiceSpec) (wire.Service, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.puts = append(f.puts, s)
	return wire.Service{ServiceSpec: s, Generation: 1, State: "active"}, nil
}

func (f *fake) Service(ctx context.Context, name string) (wire.Service, error) {
	if f.service != nil {
		return f.service(ctx, name)
	}
	if name == "ledger-a" {
		return fullService(), nil
	}
	return wire.Service{}, reason.New(reason.NotFound, "register it with PUT /v1/services/"+name, "no service %q", name)
}

func (f *fake) Services(context.Context) ([]wire.Service, error) {
	return []wire.Service{fullService()}, nil
}

func (f *fake) DeleteService(_ context.Context, name string) (wire.Service, error) {
	if name != "ledger-a" {
		return wire.Service{}, reason.New(reason.NotFound, "", "no service %q", name)
	}
	return fullService(), nil
}

func (f *fake) RenewInstance(context.Context, wire.InstanceRef) (time.Duration, error) {
	return 30 * time.Second, nil
}

func (f *fake) RemoveInstance(context.Context, wire.InstanceRef) (wire.Service, error) {
	return fullService(), nil
}

func (f *fake) Begin(_ context.Context, b wire.BeginRequest) (wire.Transaction, error) {
	f.mu.Lock()
	f.begins = append(f.begins, b)
	f.mu.Unlock()
	t := wire.Transaction{ID: b.ID, State: "active", Began: someTime, Age: someTime, Interactive: true, Timeout: b.Timeout, IdleTimeout: b.IdleTimeout, Branches: []wire.Branch{}}
	if t.ID == "" {
		t.ID = otherID
	}
	if b.RetryOf != "" {
		t.Age = someTime.Add(-time.Minute)
	}
	if b.Step != nil {
		for _, op := range b.Step.Operations {
			t.Tickets = append(t.Tickets, []byte(`{"service":"`+op.Service+`"}`))
		}
	}
	return t, nil
}

func (f *fake) Enlist(_ context.Context, id string, s wire.Step) (wire.Transaction, error) {
	if s.Refusal != nil {
		return wire.Transaction{}, s.Refusal
	}
	f.mu.Lock()
	f.steps = append(f.steps, s)
	f.mu.Unlock()
	if id != someID {
		return wire.Transaction{}, reason.New(reason.NotFound, "begin it", "no transaction %s", id)
	}
	t := wire.Transaction{ID: id, State: "active", Began: someTime, Age: someTime, Interactive: true, Branches: []wire.Branch{}}
	for i := range s.Operations {
		result := []byte(nil)
		if s.Operations[i].Now {
			result = []byte(`{"balance":7}`)
		}
		t.StepResults = append(t.StepResults, result)
	}
	return t, nil
}

func (f *fake) Commit(_ context.Context, id string, wait wire.WaitMode) (wire.Transaction, error) {
	f.mu.Lock()
	f.commits = append(f.commits, wait)
	f.mu.Unlock()
	if id != someID {
		return wire.Transaction{}, reason.New(reason.StepPending, "wait", "a step is under way")
	}
	return wire.Transaction{ID: id, State: "committed", Began: someTime, Age: someTime, Interactive: true, Branches: []wire.Branch{}}, nil
}

func (f *fake) Order(ctx context.Context, id string) (wire.Transaction, error) {
	return f.Transaction(ctx, id)
}

func (f *fake) Heartbeat(ctx context.Context, id string) (wire.Transaction, error) {
	return f.Transaction(ctx, id)
}

func (f *fake) Locks(_ context.Context, q wire.LockQuery) (wire.LockPage, error) {
	f.mu.Lock()
	f.lockQueries = append(f.lockQueries, q)
	f.mu.Unlock()
	return wire.LockPage{NextPageToken: "ledger-a/k 0", Locks: []wire.Lock{{
		Service: "ledger-a", Key: "k", Shard: 1,
		Holders: []wire.LockHolder{{Transaction: someID, Mode: "X", Age: someTime, Since: someTime.Add(time.Second)}},
		Waiters: []wire.LockHolder{{Transaction: otherID, Mode: "S", Age: someTime}},
	}}}, nil
}

func (f *fake) Vitals(context.Context) ([]wire.Vitals, error) { return nil, nil }

func (f *fake) Deadlocks(context.Context) ([]wire.Deadlock, error) {
	return []wire.Deadlock{{At: someTime, Shard: 1, Victim: otherID, Restarted: true, Cycle: []wire.CycleWait{
		{Transaction: someID, Service: "ledger-a", Key: "k", Mode: "X", WaitsFor: otherID},
		{Transaction: otherID, Service: "ledger-b", Mode: "IX", WaitsFor: someID},
	}}}, nil
}

// theCluster has every field set, and every state.
func theCluster() wire.Cluster {
	a, b, c := "n1@0f3a0001", "n2@0f3a0002", "n3@0f3a0003"
	return wire.Cluster{
		ID: "00112233445566778899aabbccddeeff", Incarnation: 2, Node: "n1", Replicas: 3, Held: true,
		Members: []wire.Member{
			{ID: a, Name: "n1", Peer: "127.0.0.1:7102", HTTP: "http://127.0.0.1:7070", GRPC: "127.0.0.1:7071", State: "up", Level: 2},
			{ID: b, Name: "n2", Peer: "127.0.0.1:7202", HTTP: "http://127.0.0.1:7270", State: "down", Draining: true, Level: 2},
			{ID: c, Name: "n3", State: "up", Leaving: true, Level: 1},
		},
		Shards: []wire.ShardReplicas{
			{Shard: 0, Leader: a, Term: 1<<32 + 5, Voters: []string{a, b}, Learners: []string{c}},
			{Shard: 1, Voters: []string{b}},
		},
	}
}

func (f *fake) move(format string, args ...any) (wire.Cluster, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.noLeader {
		e := reason.New(reason.NotReady, "try again", "shard 0 has no leader that this node reaches")
		e.Details = map[string]string{"leader": "n2", "leader_http": "http://127.0.0.1:7270"}
		return wire.Cluster{}, e
	}
	f.moves = append(f.moves, fmt.Sprintf(format, args...))
	return theCluster(), nil
}

func (f *fake) Cluster(context.Context) (wire.Cluster, error) { return theCluster(), nil }

func (f *fake) ClusterID() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unstarted {
		return ""
	}
	return theCluster().ID
}

func (f *fake) DrainMember(_ context.Context, name string, draining bool) (wire.Cluster, error) {
	if name == "n9" {
		return wire.Cluster{}, reason.New(reason.UnknownMember, "see assent cluster status", "the cluster has no node %q", name)
	}
	return f.move("drain %s %v", name, draining)
}

func (f *fake) RemoveMember(_ context.Context, name string) (wire.Cluster, error) {
	if name == "n1" {
		return wire.Cluster{}, reason.New(reason.MemberInUse, "let another node join first", "node %q is the last one", name)
	}
	return f.move("remove %s", name)
}

func (f *fake) SetReplicas(_ context.Context, replicas int) (wire.Cluster, error) {
	if replicas%2 == 0 {
		return wire.Cluster{}, reason.New(reason.InvalidField, "3 survive one failure, 5 two", "%d voters", replicas)
	}
	return f.move("replicas %d", replicas)
}

func (*fake) GrowCluster(_ context.Context, q wire.GrowRequest) (wire.Growth, error) {
	if !q.DryRun {
		return wire.Growth{Shards: q.Shards, State: wire.GrowthCommitted}, nil
	}
	return wire.Growth{Shards: q.Shards, State: wire.GrowthChecked, Changes: []wire.GrowthChange{
		{Kind: "agents", Message: "Agents restart.", Services: []string{"ledger-a"}}, {Kind: "cleanup", Message: "Records stay."},
	}}, nil
}

func (f *fake) TransferShard(_ context.Context, shard uint32, to string) (wire.Cluster, error) {
	return f.move("transfer %d %s", shard, to)
}

func (*fake) RecordBackup(_ context.Context, taken time.Time) (time.Time, error) { return taken, nil }

func (f *fake) Backup(context.Context, bool) (*wire.Backup, error) {
	if f.noLeader {
		return nil, reason.New(reason.NotReady, "try again", "shard 0 has no leader that this node reaches")
	}
	parts := [][]byte{[]byte("first"), bytes.Repeat([]byte("x"), 3<<20)}
	return &wire.Backup{
		Cluster: theCluster().ID, Incarnation: 2, Sizes: []int64{5, 3 << 20}, Release: func() {},
		Part: func(_ context.Context, shard uint32, put func([]byte) error) error {
			if shard == 1 && f.brokenPart {
				return errors.New("the leader is gone")
			}
			for piece := range slices.Chunk(parts[shard], 1<<20) {
				if err := put(piece); err != nil {
					return err
				}
			}
			return nil
		},
	}, nil
}

func (f *fake) Health() wire.Health {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.ready {
		return wire.Health{Message: "shard 0 has no leader here yet"}
	}
	return wire.Health{Ready: true, Message: "ready", Shards: []wire.ShardHealth{{Shard: 0, Leading: true, Leader: "n1", Term: 3, Applied: 17}}}
}

func newServer(t testing.TB, f Coordinator, limits Limits) *Server {
	t.Helper()
	reg := prometheus.NewRegistry()
	cfg := Config{Coordinator: f, Limits: limits, Registerer: reg, Gatherer: reg}
	if f, ok := f.(interface{ ClusterID() string }); ok {
		cfg.ClusterID = f.ClusterID
	}
	s, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// committed rejects a rollback as the coordinator does.
func committed(id string) (wire.Transaction, error) {
	t := wire.Transaction{ID: id, State: "committed", Decided: someTime, Branches: []wire.Branch{{ID: "1", Service: "a", State: "committed", Vote: "yes", Operations: 1}}}
	return t, reason.New(reason.AlreadyCommitted, "undo it with a transaction of its own", "transaction %s is committed", id)
}

func (f *fake) Audit(context.Context, wire.AuditQuery) (wire.AuditPage, error) {
	e := wire.AuditEntry{At: someTime, Action: "rollback", Subject: someID, Detail: "begun by shop", By: "ops", Reason: "stuck"}
	return wire.AuditPage{Entries: []wire.AuditEntry{e}, NextPageToken: e.Token()}, nil
}

func (f *fake) LockPartitions(service string) (count, depth uint32) {
	if service == "partitioned" {
		return 8, 2
	}
	return 1, 1
}

// archivedTransaction has every field that only labeled or archived transactions have.
func archivedTransaction() wire.Transaction {
	return wire.Transaction{
		ID: someID, State: "committed", Began: someTime, Age: someTime, Archived: true, IdempotencyKey: "order/4711", Labels: wire.Labels{"order": "4711", "shop": "<b>"}, KeysOmitted: true,
		Keys:     []wire.ServiceLock{{Service: "ledger-a", DeclaredLock: wire.DeclaredLock{Key: "accounts/1"}}, {Service: "ledger-b", DeclaredLock: wire.DeclaredLock{Key: "/", Mode: wire.Shared}}},
		Branches: []wire.Branch{{ID: "1", Service: "ledger-a", State: "committed", Own: true}},
	}
}

var someGaps = []wire.Gap{{Shard: 1, First: 5, Last: 9, Records: 4, From: someTime, Until: someTime.Add(time.Hour), Refilling: true}}

func (f *fake) Search(context.Context, wire.SearchQuery) (wire.SearchPage, error) {
	return wire.SearchPage{
		TransactionPage: wire.TransactionPage{Transactions: []wire.Transaction{archivedTransaction()}, NextPageToken: someID},
		History:         wire.Coverage{CompleteSince: someTime, Gaps: someGaps, Off: true},
	}, nil
}

func (f *fake) KeyOutcome(_ context.Context, key string) (wire.KeyOutcome, error) {
	if key == "unused" {
		return wire.KeyOutcome{State: wire.KeyNoRecord, KnownSince: time.Unix(0, 0)}, nil
	}
	return wire.KeyOutcome{State: wire.KeyCommitted, Transaction: new(archivedTransaction()), KnownSince: someTime}, nil
}

func (f *fake) ExportHistory(context.Context, wire.ExportQuery) (wire.ExportPage, error) {
	return wire.ExportPage{Records: []wire.Transaction{archivedTransaction()}, Cursor: "next", More: true, Skipped: []wire.Gap{{First: 1, Last: 2, Records: 2, Until: someTime, Expired: true}}}, nil
}

func (f *fake) AcceptHistoryLoss(ctx context.Context) ([]wire.NodeHistory, error) {
	return f.HistoryStatus(ctx)
}

func (f *fake) HistoryStatus(context.Context) ([]wire.NodeHistory, error) {
	return []wire.NodeHistory{
		{Member: "n1@1", Name: "n1", Responded: true, Archive: &wire.Archive{
			MaxAge: time.Hour, MaxBytes: 2 << 30, Bytes: 4096, Records: 7, Oldest: someTime, CompleteSince: someTime, Gaps: someGaps, Trimmed: someTime, Damaged: "/data/history.damaged",
			Keys: wire.KeyStore{Period: 24 * time.Hour, Bytes: 8192, RejectedUntil: someTime},
		}},
		{Member: "n2@2", Name: "n2", Responded: true, Archive: &wire.Archive{Failure: "the disk is full"}},
		{Member: "n3@3", Name: "n3", Responded: true, Archive: &wire.Archive{Off: true}},
		{Member: "n4@4", Name: "n4", Responded: true},
		{Member: "n5@5", Name: "n5"},
	}, nil
}
