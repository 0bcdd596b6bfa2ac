package findings

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/assent-tx/assent/internal/node/rm"
	"github.com/assent-tx/assent/internal/protocol/failure"
	"github.com/assent-tx/assent/internal/protocol/problem"
	"github.com/assent-tx/assent/internal/protocol/wire"
	"github.com/assent-tx/assent/internal/test/support/bubble"
)

// world is a Source: three nodes, and the services a and b.
type world struct {
	cluster  wire.Cluster
	vitals   []wire.Vitals
	a        wire.Service
	locks    wire.LockPage
	byState  map[string][]wire.Transaction
	starting error
	hangs    bool
	asked    atomic.Int32
}

func calm() *world {
	w := &world{byState: map[string][]wire.Transaction{}}
	w.a.Name, w.a.OpenTransactions = "a", 1
	ids := []string{"n1@1", "n2@2", "n3@3"}
	w.cluster.Node, w.cluster.Shards = "n1", []wire.ShardReplicas{{Leader: ids[0], Voters: ids}}
	for _, id := range ids {
		w.cluster.Members = append(w.cluster.Members, wire.Member{ID: id, Name: id[:2], State: "up", Protection: wire.ProtectionLoopback})
		w.vitals = append(w.vitals, wire.Vitals{Member: id, Name: id[:2], Responded: true, Started: time.Now(), Disk: wire.Disk{Size: 1 << 40, Free: 1 << 35, MinFree: 1 << 29}})
	}
	return w
}

// clocksAhead sets the clocks of the first nodes.
func clocksAhead(offsets ...time.Duration) func(*world) {
	return func(w *world) {
		for i, offset := range offsets {
			w.vitals[i].Clock = time.Now().Add(offset)
		}
	}
}

func (w *world) Cluster(context.Context) (wire.Cluster, error) {
	w.asked.Add(1)
	return w.cluster, w.starting
}

func (w *world) Vitals(context.Context) ([]wire.Vitals, error) { return w.vitals, nil }

func (w *world) Services(context.Context) ([]wire.Service, error) {
	return []wire.Service{w.a, {ServiceSpec: wire.ServiceSpec{Name: "b"}}}, nil
}

func (w *world) Locks(ctx context.Context, _ wire.LockQuery) (wire.LockPage, error) {
	if w.hangs {
		<-ctx.Done()
	}
	return w.locks, ctx.Err()
}

func (w *world) Transactions(_ context.Context, q wire.ListQuery) (wire.TransactionPage, error) {
	list := slices.DeleteFunc(slices.Clone(w.byState[string(q.State)]), func(t wire.Transaction) bool { return !q.Selects(&t, time.Now()) })
	if len(list) > q.PageSize {
		return wire.TransactionPage{Transactions: list[:q.PageSize], NextPageToken: "more"}, nil
	}
	return wire.TransactionPage{Transactions: list}, nil
}

func ago(d time.Duration) time.Time { return time.Now().Add(-d) }

func (w *world) silent(d time.Duration) {
	w.a.Health = wire.ServiceHealth{Failures: 2, FailingSince: ago(d), LastError: "connection refused", Cause: failure.NoResponse, InDoubt: 212, InDoubtSince: ago(d)}
}

// fails is like silent, for a service whose calls end with a response or a timeout.
func (w *world) fails(d time.Duration, lastError string) {
	w.silent(d)
	w.a.Health.LastError, w.a.Health.Cause = lastError, cmp.Or(wire.ParseCause(lastError).Public(), failure.ErrorResponse)
}

var timedOut = rm.TimedOut(rm.Commit, time.Second).Reason

func (w *world) queue(service, key, holder string, waiters ...string) {
	l := wire.Lock{Service: service, Key: key, Holders: []wire.LockHolder{{Transaction: holder}}}
	for _, id := range waiters {
		l.Waiters = append(l.Waiters, wire.LockHolder{Transaction: id, Since: ago(longWait)})
	}
	w.locks.Locks = append(w.locks.Locks, l)
}

func (w *world) has(state, id string, b wire.Branch) {
	b.Service = "a"
	w.byState[state] = append(w.byState[state], wire.Transaction{ID: id, Hazard: b.Hazard != "", Branches: []wire.Branch{{Service: "b", State: "committed"}, b}})
}

func (w *world) failingMessages(d time.Duration, lastError string) {
	h := &w.a.Health
	h.FailingMessages, h.MessagesFailingSince, h.MessageError = 3, ago(d), lastError
}

func (w *world) unlisted(d time.Duration) {
	w.vitals[0].SweepErrors = []wire.SweepError{{Service: "a", Error: "status 404", Since: ago(d)}}
}

func (w *world) stop(i int) {
	w.cluster.Members[i].State, w.vitals[i].Responded, w.vitals[i].Heard = "down", false, ago(3*time.Minute)
}

func (w *world) sized(nodes, voters, replicas int) {
	w.cluster.Members, w.vitals = w.cluster.Members[:nodes], w.vitals[:nodes]
	w.cluster.Shards[0].Voters, w.cluster.Replicas = w.cluster.Shards[0].Voters[:voters], replicas
}

func (w *world) expires(in time.Duration) {
	w.vitals[0].Certificates = []wire.Certificate{{Use: "api", Expires: ago(-90 * day)}, {Use: "peer", Expires: ago(-in)}}
}

func (w *world) keyFilters(used, needed int64) {
	w.vitals[0].History = &wire.Archive{KeysInUse: true, MaxAge: day, FilterBytes: used, FilterBytesNeeded: needed}
}

func (w *world) failingInstance(d time.Duration, lastError string) {
	w.a.Instances = []wire.Instance{{Name: "pod-1"}, {Name: "pod-2", Health: wire.InstanceHealth{FailingSince: ago(d), LastError: lastError}}}
}

func (w *world) pendingOperations(d time.Duration) {
	w.a.OperationsVersion, w.a.OperationsPending, w.a.Updated = 2, true, ago(day)
	w.a.Instances = []wire.Instance{{Name: "pod-1", Updated: ago(d)}}
}

var cases = []struct {
	name, want, says string
	change           func(w *world)
}{
	{"calm", "", "", func(*world) {}},
	{"one failure", "", "", func(w *world) { w.silent(time.Second); w.a.Health.Failures = 1 }},
	{"restart", "warning service_silent a", "212 transactions are waiting for a to acknowledge the decision", func(w *world) { w.silent(time.Second) }},
	{"silent", "critical service_silent a", "a has not responded for 14 min", func(w *world) { w.silent(14 * time.Minute) }},
	{"errors", "critical service_silent a", "only errors for 1 h 5 min", func(w *world) { w.fails(65*time.Minute, "status 500") }},
	{"owes nothing", "notice service_silent a", "service delete a", func(w *world) { w.silent(day); w.a.Health.InDoubt, w.a.OpenTransactions = 0, 0 }},
	{"silence explains what follows", "critical service_silent a", "At least 4 transactions are blocked", func(w *world) {
		w.silent(time.Hour)
		w.a.Health.Stuck, w.locks.NextPageToken = 1, "more"
		w.has("preparing", "p", wire.Branch{})
		w.queue("a", "k", "t3", "t1", "t2")
		w.queue("b", "cycle", "t2", "t3")
		w.queue("b", "prepared", "p", "t4")
	}},
	{"but no other queue", "critical service_silent a, warning key_queue b", "txn get h", func(w *world) { w.silent(time.Hour); w.queue("b", "k", "h", "t") }},
	{"signature", "critical service_refusing a", "service key a", func(w *world) { w.silent(time.Hour); w.a.Health.Cause = failure.SignatureRefused }},
	{"undo", "critical undo_stuck a", "undo 212 actions", func(w *world) { w.fails(time.Hour, "status 500"); w.a.Health.Stuck = 212 }},
	{"one branch", "critical not_delivered a", "disk full", func(w *world) {
		w.a.Health = wire.ServiceHealth{InDoubt: 1, InDoubtSince: ago(overdueAfter)}
		w.has("in_doubt", "h", wire.Branch{State: "committing", LastError: "disk full"})
		w.queue("a", "k", "h", "t")
	}},
	{"one branch that voted no", "critical not_delivered a", "disk full", func(w *world) {
		w.a.Health = wire.ServiceHealth{InDoubt: 1, InDoubtSince: ago(overdueAfter)}
		w.has("in_doubt", "h", wire.Branch{State: "refused", LastError: "disk full"})
		w.queue("a", "k", "h", "t")
	}},
	{"settled", "warning hazard a", "1 transaction was settled", func(w *world) { w.has("hazard", "s", wire.Branch{Settlement: &wire.Settlement{}}) }},
	{"hazard", "critical hazard a", "resolve h ", func(w *world) {
		w.has("hazard", "s", wire.Branch{Settlement: &wire.Settlement{}})
		w.has("hazard", "h", wire.Branch{Hazard: "unknown"})
	}},
	{"settled is not yet checked", "warning hazard a", "has not been checked", func(w *world) { w.has("hazard", "s", wire.Branch{Settlement: &wire.Settlement{}}) }},
	{"hazard behind a page of settled ones", "critical hazard a", "resolve h ", func(w *world) {
		for i := range maxHazards {
			w.has("hazard", fmt.Sprint(i), wire.Branch{Settlement: &wire.Settlement{}})
		}
		w.has("hazard", "h", wire.Branch{Hazard: "unknown"})
	}},
	{"doubted", "critical hazard a", "Idempotency-Key h/2/do at the provider", func(w *world) { w.has("hazard", "h", wire.Branch{ID: "2", Action: "charge", Hazard: "unknown"}) }},
	{"doubted among others", "critical hazard a", "An action's outcome is unknown", func(w *world) {
		w.has("hazard", "g", wire.Branch{Hazard: "committed"})
		w.has("hazard", "h", wire.Branch{ID: "2", Action: "charge", Hazard: "unknown"})
	}},
	{"restored", "critical restored", "1 transaction was undecided in the backup", func(w *world) {
		w.byState["hazard"] = []wire.Transaction{{ID: "r", Hazard: true, Restored: true, Branches: []wire.Branch{
			{Service: "a", State: "done"}, {Service: "b", State: "dropped", When: "after_commit", Settlement: &wire.Settlement{}},
		}}}
	}},
	{"a paused cluster explains what waits", "critical cluster_held", "assent cluster release", func(w *world) {
		w.cluster.Held, w.a.Health = true, wire.ServiceHealth{InDoubt: 1, InDoubtSince: ago(day)}
		w.queue("a", "k", "h", "t")
	}},
	{"a paused cluster comes first", "critical cluster_held, critical hazard a", "", func(w *world) { w.cluster.Held = true; w.has("hazard", "h", wire.Branch{Hazard: "unknown"}) }},
	{"calls time out", "critical service_silent a", "--action-timeout", func(w *world) { w.fails(time.Hour, timedOut) }},
	{"calls time out, and it owes nothing", "notice service_silent a", "--action-timeout", func(w *world) {
		w.fails(time.Hour, timedOut)
		w.a.Health.InDoubt, w.a.OpenTransactions = 0, 0
	}},
	{"errors with 200", "critical service_silent a", "--done-body", func(w *world) { w.fails(time.Hour, "error in the body of a response with status 200: a page") }},
	{"a declined payment with 200", "critical service_silent a", "--refused-body", func(w *world) {
		w.fails(time.Hour, `error in the body of a response with status 200: its member "status"`)
	}},
	{"a bare acknowledgment", "critical service_silent a", `to a rollback with 200 {"outcome":"rolled_back"}`, func(w *world) {
		w.fails(time.Hour, `status 204 without {"outcome":"committed"}`)
	}},
	{"a new address keeps the descriptions of bodies", "critical service_silent a", "URL --done-body ACTION=JSON --undone-body ACTION=JSON", func(w *world) {
		w.silent(time.Hour)
		ok := []string{`{"code":0}`}
		w.a.Identity, w.a.Actions = "", []wire.Action{{Name: "mail", DoneBodies: ok}, {Name: "pay", DoneBodies: ok, UndoneBodies: ok}}
	}},
	{"a new address adds no status URL", "critical service_silent a", "--prepare URL --commit URL --rollback URL", func(w *world) {
		w.silent(time.Hour)
		w.a.PrepareURL = "http://a/prepare"
	}},
	{"errors, and then silence", "critical service_silent a", "has not responded for 2 min", func(w *world) {
		w.silent(time.Hour)
		w.a.Health.Heard = ago(2 * time.Minute)
	}},
	{"nine prepares fail", "", "", func(w *world) { w.a.Health.Recent.FailedPrepares = 9 }},
	{"ten prepares fail", "warning prepares_failing a", "maxmemory", func(w *world) {
		w.a.Health.Recent = wire.RecentCalls{FailedPrepares: 10, PrepareError: "status 503: maxmemory"}
	}},
	{"one prepare gets a vote", "", "", func(w *world) { w.a.Health.Recent = wire.RecentCalls{FailedPrepares: 500, HandledPrepares: 1} }},
	{"an outage covers the prepares", "critical service_silent a", "", func(w *world) { w.silent(time.Hour); w.a.Health.Recent.FailedPrepares = 10 }},
	{"failed prepares are more than a notice", "warning prepares_failing a", "", func(w *world) {
		w.silent(time.Hour)
		w.a.Health.InDoubt, w.a.OpenTransactions, w.a.Health.Recent.FailedPrepares = 0, 0, 10
	}},
	{"conflicts without a winner", "warning calls_conflicting a", "parent's key", func(w *world) {
		w.a.Health.Recent.Conflicts = wire.Conflicts{Branches: 10, ConflictSeconds: 1<<10 - 1}
	}},
	{"conflicts with a winner in each second", "", "", func(w *world) {
		w.a.Health.Recent.Conflicts = wire.Conflicts{Branches: 900, Verdicts: 60, ConflictSeconds: 1<<60 - 1, VerdictSeconds: 1<<60 - 1}
	}},
	{"an outage covers the conflicts", "critical service_silent a", "", func(w *world) {
		w.silent(time.Hour)
		w.a.Health.Recent.Conflicts = wire.Conflicts{Branches: 10, ConflictSeconds: 1<<10 - 1}
	}},
	{"a validation gets no slot", "warning validations_skipped a", "max_in_flight", func(w *world) { w.a.Health.Recent.UnsentValidations = 1 }},
	{"a validation gets no turn", "warning validations_skipped a", "put a --calls-per-second N", func(w *world) {
		w.a.CallsPerSecond, w.a.Health.Recent.UnsentValidations = new(5.0), 1
	}},
	{"nine validations fail", "", "", func(w *world) { w.a.Health.Recent.FailedValidations = 9 }},
	{"ten validations fail", "notice validations_skipped a", "validate URL", func(w *world) { w.a.Health.Recent.FailedValidations = 10 }},
	{"nine 429s", "", "", func(w *world) { w.a.Health.Recent = wire.RecentCalls{Calls: 10, RateLimited: 9} }},
	{"rare 429s", "notice rate_limited a", "10 of 101 calls", func(w *world) { w.a.Health.Recent = wire.RecentCalls{Calls: 101, RateLimited: 10} }},
	{"429s between successes", "warning rate_limited a", "put a --calls-per-second N", func(w *world) {
		w.fails(time.Second, "status 429")
		w.a.Health.Recent = wire.RecentCalls{Calls: 100, RateLimited: 10}
	}},
	{"only 429s", "critical service_silent a", "responding with 429", func(w *world) {
		w.fails(restartGrace, "status 429")
		w.a.Health.Recent = wire.RecentCalls{Calls: 100, RateLimited: 100}
	}},
	{"a long step", "", "", func(w *world) { w.silent(time.Hour); w.a.Health.Cause, w.a.Health.InDoubt = failure.InProgress, 0 }},
	{"a check waits", "critical service_silent a", "1 transaction is waiting for a check", func(w *world) {
		w.silent(time.Hour)
		w.a.Actions = []wire.Action{{Name: "stored"}}
		w.has("active", "c", wire.Branch{When: "check", State: "acting"})
		w.has("active", "d", wire.Branch{When: "check", State: "waiting"})
	}},
	{"a message failed just now", "", "", func(w *world) { w.failingMessages(messageFailureAge-1, "status 422") }},
	{"messages fail, others succeed", "warning message_failing a", "3 messages to a keep failing", func(w *world) { w.failingMessages(messageFailureAge, "status 422") }},
	{"messages of a silent service", "critical service_silent a", "3 messages have not been delivered", func(w *world) { w.silent(time.Hour); w.failingMessages(time.Hour, "EOF") }},
	{"messages beside a stuck undo", "critical undo_stuck a, warning message_failing a", "", func(w *world) { w.a.Health.Stuck = 1; w.failingMessages(time.Hour, "status 422") }},
	{"records of messages have expired", "warning message_failing a", "before a restore", func(w *world) {
		w.a.Health = wire.ServiceHealth{Failures: 9, FailingSince: ago(time.Hour), Cause: "RECORD_EXPIRED"}
		w.failingMessages(time.Hour, "status 412: its id is below forgotten_below")
	}},
	{"an agent of an unknown broker", "warning broker_unconfirmed a", "nats:1", func(w *world) { w.a.Broker, w.a.BrokerUnconfirmed = "nats:1", true }},
	{"an order key has a burst", "", "", func(w *world) {
		w.a.Health.OrderLag = wire.OrderLag{Key: "t/k", Behind: 9, Since: ago(orderLagAge - 1)}
	}},
	{"an order key lags", "warning order_key_lagging a", `The order key "t/k" of a lags`, func(w *world) {
		w.a.Health.OrderLag = wire.OrderLag{Key: "t/k", Head: "t1", Behind: 9, Since: ago(orderLagAge), Moved: ago(time.Second)}
	}},
	{"a derived order key lags", "warning order_key_lagging a", `The order key "t/k" of a lags`, func(w *world) {
		w.a.Actions = []wire.Action{{Name: "publish", OrderBy: wire.OrderByKafkaKey}}
		w.a.Health.OrderLag = wire.OrderLag{Key: "t/k", Head: "t1", Behind: 9, Since: ago(time.Hour), Moved: ago(time.Second)}
	}},
	{"an order key is blocked", "warning order_key_lagging a", "is blocked by transaction t1", func(w *world) {
		w.a.Health.OrderLag = wire.OrderLag{Key: "t/k", Head: "t1", Behind: 1, Since: ago(orderLagAge)}
	}},
	{"a blocked key has blocked others", "warning order_key_lagging a", "198 other order keys", func(w *world) {
		w.a.Health.OrderLag = wire.OrderLag{Key: "t/k", Head: "t1", Behind: 1, Since: ago(orderLagAge), BlockedKeys: 199}
	}},
	{"many blocked keys can fill the outbox", "warning order_key_lagging a", "can fill the outbox for every key", func(w *world) {
		w.a.Health.OrderLag = wire.OrderLag{Key: "t/k", Head: "t1", Behind: 1, Since: ago(orderLagAge), BlockedKeys: 20}
	}},
	{"an order key of a silent service", "critical service_silent a", "", func(w *world) {
		w.silent(time.Hour)
		w.a.Health.OrderLag = wire.OrderLag{Key: "t/k", Head: "t1", Behind: 1, Since: ago(time.Hour)}
	}},
	{"an outbox below half", "", "", func(w *world) { w.a.Health.Outbox, w.a.Health.OutboxPercent = 49, 49 }},
	{"an outbox at half", "warning outbox_filling a", "50% full", func(w *world) { w.a.Health.Outbox, w.a.Health.OutboxPercent = 50, 50 }},
	{"a clean-up is a little behind", "", "", func(w *world) { w.a.Health.Cleanup.Lag = cleanupHeldAge - 1 }},
	{"a clean-up is held", "notice cleanup_held a", "Transaction t1", func(w *world) {
		w.a.Health.Cleanup = wire.HeldCleanup{Transaction: "t1", WaitsAt: "b", Lag: time.Hour, Records: 10, RecordsPerDay: 240}
	}},
	{"a shard holds a clean-up", "notice cleanup_held a", "Shard 2 has held back", func(w *world) {
		w.a.Health.Cleanup = wire.HeldCleanup{Shard: 2, Lag: time.Hour, Records: 10, RecordsPerDay: 240}
	}},
	{"a clean-up is paused", "notice cleanup_held a", "The clean-up of a has been paused", func(w *world) {
		w.a.Health.Cleanup = wire.HeldCleanup{WaitsAt: "a", Lag: time.Hour, Records: 10, RecordsPerDay: 240}
	}},
	{"a held clean-up has grown", "warning cleanup_held a", "12000000 a day", func(w *world) {
		w.a.Health.Cleanup = wire.HeldCleanup{Transaction: "t1", Lag: time.Hour, Records: manyHeldRecords, RecordsPerDay: 12_000_000}
	}},
	{"a delayed message holds a database's clean-up", "notice cleanup_held a", "Transaction t1", func(w *world) {
		w.a.Health.Cleanup = wire.HeldCleanup{Transaction: "t1", WaitsAt: "b", Lag: 720 * time.Hour, Records: 3_000_000}
	}},
	{"a delayed message holds a broker's clean-up", "warning cleanup_held a", "Transaction t1", func(w *world) {
		w.a.Broker = "kafka:1"
		w.a.Health.Cleanup = wire.HeldCleanup{Transaction: "t1", WaitsAt: "a", Lag: 720 * time.Hour, Records: 500_000}
	}},
	{"a check failed just now", "", "", func(w *world) { w.a.Health.FailingChecks, w.a.Health.ChecksFailingSince = 1, ago(checkFailureAge-1) }},
	{"checks fail, other calls succeed", "warning check_failing a", "status 500", func(w *world) {
		w.a.Health.FailingChecks, w.a.Health.ChecksFailingSince = 2, ago(checkFailureAge)
		w.has("active", "c", wire.Branch{When: "check", State: "acting", LastError: "status 500"})
	}},
	{"checks of a silent service", "critical service_silent a", "", func(w *world) {
		w.silent(time.Hour)
		w.a.Health.FailingChecks, w.a.Health.ChecksFailingSince = 1, ago(time.Hour)
	}},
	{"an agent is starting", "", "", func(w *world) {
		w.vitals[0].AgentsDown = []wire.AgentDown{{Service: "c", Since: ago(agentStartAge - 1)}}
	}},
	{"an agent has just failed to start", "notice agent_down c", "permission denied", func(w *world) {
		w.vitals[0].AgentsDown = []wire.AgentDown{{Service: "c", Since: ago(time.Second), Error: "permission denied"}}
	}},
	{"agents cannot start", "warning agent_down c", "in nodes n1 and n2 has been unable to start for 1 h", func(w *world) {
		w.vitals[0].AgentsDown = []wire.AgentDown{{Service: "c", Since: ago(time.Minute)}}
		w.vitals[1].AgentsDown = []wire.AgentDown{{Service: "c", Since: ago(time.Hour), Error: "no such table"}}
	}},
	{"commits are lost", "critical commits_lost a", "their work at a is missing.", func(w *world) {
		for i := range 2 { // the lead has just moved
			w.vitals[i].DatabaseProblems = []wire.DatabaseProblem{{Service: "a", Lost: 5, LostSince: ago(time.Hour)}}
		}
	}},
	{"instances use different servers", "critical service_split a", "Server 2 is used by two and three.", func(w *world) {
		w.vitals[0].DatabaseProblems = []wire.DatabaseProblem{{Service: "a", Servers: [][]string{{"one"}, {"two", "three"}}}}
	}},
	{"the verification fails", "warning sweep_failing a", "lost commits are not reported", func(w *world) {
		w.vitals[0].VerifyErrors = []wire.SweepError{{Service: "a", Error: "status 500", Since: ago(time.Hour)}}
	}},
	{"operations are disabled", "warning operation_disabled a", "Transactions that use audit and report abort.", func(w *world) {
		for i := range 2 { // the lead has just moved
			w.vitals[i].Problems = []problem.Problem{{Kind: problem.DisabledOperations, Service: "a", Count: 2, Names: []string{"audit", "report"}, Error: "line 3"}}
		}
	}},
	{"an agent refuses SQL", "warning operation_disabled a", "Restart each agent with --allow-sql", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.DisabledOperations, Service: "a", Count: 1, Names: []string{wire.ClientSQL}}}
	}},
	{"an operation is exposed", "notice operation_exposed a", "Transactions that use debit work", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.ExposedOperations, Service: "a", Count: 1, Names: []string{"debit"}, Error: "line 3"}}
	}},
	{"a row was disturbed", "warning row_disturbed a", "may not match the outcome of t1", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.Incidents, Service: "a", Count: 1, Names: []string{"t1"}, Error: "it committed"}}
	}},
	{"a disturbed row has a remedy", "warning row_disturbed a", "A row is still wrong", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.Incidents, Service: "a", Count: 1, Names: []string{"t1"}}}
	}},
	{"a hold is overdue", "warning hold_overdue a", "What they hold of item.stock", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.OverdueHolds, Service: "a", Count: 1, Names: []string{"item.stock"}, Error: "permission denied"}}
	}},
	{"a held row is missing", "notice hold_row_missing a", "holds of item.stock", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.RowlessHolds, Service: "a", Count: 1, Names: []string{"item.stock"}, Error: "item.stock has 1"}}
	}},
	{"a stream refuses all messages", "warning stream_unusable a", "a message for orders abort", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.UnusableStreams, Service: "a", Count: 1, Names: []string{"orders"}, Error: "it is sealed"}}
	}},
	{"joint branches are stuck for two causes", "critical joint_branch_stuck a", "holds 3 branches of joint commits", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{
			{Kind: problem.JointMarkOpen, Service: "a", Count: 2, Names: []string{"one (decided by b)"}},
			{Kind: problem.JointOtherCluster, Service: "a", Count: 1, Names: []string{"two (decided by b)"}},
		}
	}},
	{"a server with joint commits has changed", "notice joint_commits_unverified a", "before noon", func(w *world) {
		w.vitals[0].DatabaseProblems = []wire.DatabaseProblem{{Service: "a", JointWarning: "Check those before noon."}}
	}},
	{"a server with joint commits has lost commits", "critical commits_lost a", "before noon", func(w *world) {
		w.vitals[0].DatabaseProblems = []wire.DatabaseProblem{{Service: "a", Lost: 1, JointWarning: "Check those before noon."}}
	}},
	{"checks starve behind a pooler", "warning check_starved a", "can fill the pool", func(w *world) {
		w.vitals[0].StarvedChecks = []string{"a"}
	}},
	{"local commits are off at one agent", "warning local_commits_off a", "other than one", func(w *world) {
		w.a.Instances = []wire.Instance{{Name: "one"}, {Name: "two"}}
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.LocalCommitsOff, Service: "a", Count: 1, Names: []string{"one"}}}
	}},
	{"local commits are off at every agent", "critical local_commits_off a", "--no-local-commits", func(w *world) {
		w.a.Instances = []wire.Instance{{Name: "one"}, {Name: "stopped", Health: wire.InstanceHealth{Confirmed: true}}}
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.LocalCommitsOff, Service: "a", Count: 1, Names: []string{"one"}}}
	}},
	{"pools exceed the server's limit", "notice pools_oversized a", "max_connections to 140,", func(w *world) {
		w.vitals[0].OversizedPools = []wire.ServerPools{{Services: []string{"a", "b"}, Pools: 4, Connections: 128, Limit: 100}}
	}},
	{"a message has lost a field", "notice fields_dropped a", "Messages for mail ran with those fields dropped or rounded", func(w *world) {
		w.vitals[0].DroppedFields = []wire.DroppedFields{{Service: "a", Action: "mail", Fields: "discount"}}
	}},
	{"a follower has two obstacles", "warning node_cannot_call n2", "could not call a and b after a failover", func(w *world) {
		w.vitals[0].Obstacles = []wire.Obstacle{
			{Member: "n2@2", Cause: wire.LacksCredential, Services: []string{"b"}}, {Member: "n2@2", Cause: "newer", Services: []string{"a", "b"}},
		}
	}},
	{"a standby lacks a credential", "notice node_cannot_call n2", "Restart n2 with --credential k@h=FILE", func(w *world) {
		w.vitals[0].Obstacles = []wire.Obstacle{
			{Member: "n2@2", Cause: wire.LacksCredential, Services: []string{"a"}, Flag: "--credential k@h=FILE", Standby: true},
		}
	}},
	{"a standby that leads is rejected", "warning node_cannot_call n1", "leads, but cannot call a", func(w *world) {
		w.vitals[0].Obstacles = []wire.Obstacle{{Member: "n1@1", Cause: wire.CallerRejected, Services: []string{"a"}, Standby: true}}
	}},
	{"a clean-up keeps failing", "warning cleanup_failing a", "grows with every transaction", func(w *world) {
		w.vitals[0].CleanupErrors = []wire.SweepError{
			{Service: "a", Error: "permission denied", Since: ago(cleanupFailureAge)},
			{Service: "b", Error: "a failover", Since: ago(cleanupFailureAge - 1)},
		}
	}},
	{"an orphan holds its locks", "critical orphan a", "keep their locks", func(w *world) {
		w.vitals[0].OrphanCounts, w.vitals[0].Orphans = map[string]int{"a": 1}, []wire.Orphan{{Service: "a", HoldsLocks: true}}
	}},
	{"an orphan holds no locks", "critical orphan a", "reservations hold no locks", func(w *world) {
		w.vitals[0].OrphanCounts, w.vitals[0].Orphans = map[string]int{"a": 2}, []wire.Orphan{{Service: "a", HoldsLocks: true}, {Service: "a"}}
	}},
	{"orphans", "critical orphan a", "Branch t/2 belongs to a committed transaction. The service's in-doubt listing has 6 more.", func(w *world) {
		for i := range 2 { // the lead has just moved
			w.vitals[i].OrphanCounts, w.vitals[i].Orphans = map[string]int{"a": 7}, []wire.Orphan{{Service: "a", Transaction: "t", Branch: 2, Cause: wire.OrphanCommitted}}
		}
	}},
	{"a listing failed just now", "", "", func(w *world) { w.unlisted(sweepFailureAge - 1) }},
	{"a listing fails", "warning sweep_failing a", "status 404", func(w *world) { w.unlisted(sweepFailureAge) }},
	{"the listing of a silent service", "critical service_silent a", "", func(w *world) { w.silent(time.Hour); w.unlisted(time.Hour) }},
	{"exposed file", "warning file_exposed n2", "--credential: pay", func(w *world) {
		w.vitals[1].Exposed = []wire.UnusableFile{{Flag: "--credential", Why: "pay"}}
	}},
	{"a crowded zone", "notice zone_holds_quorum", "Too many voters are in zone a", func(w *world) { w.inZones("a", "a", "b") }},
	{"a missing zone", "warning zone_settings", "n3 has no zone", func(w *world) { w.inZones("a", "b") }},
	{"down", "warning node_down n3", "If one more node stops", func(w *world) { w.stop(2) }},
	{"no quorum", "critical no_leader", "Shard 0 has no leader: n2 and n3 are down", func(w *world) { w.stop(1); w.stop(2); w.cluster.Shards[0].Leader = "" }},
	{"diverged", "critical node_diverged n2", "cluster remove n2", func(w *world) { w.stop(1); w.vitals[1].Diverged = true }},
	{"set aside", "critical node_diverged n2", "has diverged in shard 0", func(w *world) {
		w.vitals[1].Diverged, w.vitals[1].Shards = true, []wire.ReplicaVitals{{SetAside: true}}
	}},
	{"the only voter is set aside", "critical node_diverged n2", "backup --data DIR --accept-diverged", func(w *world) {
		w.vitals[1].Diverged, w.vitals[1].Shards = true, []wire.ReplicaVitals{{SetAside: true}}
		w.cluster.Replicas, w.cluster.Shards[0].Leader, w.cluster.Shards[0].Voters = 1, "", []string{w.vitals[1].Member}
	}},
	{"the only voter has a diverged registry", "critical node_diverged n2", "No replica may lead shard 1", func(w *world) {
		w.vitals[1].Diverged, w.vitals[1].Shards = true, []wire.ReplicaVitals{{SetAside: true}, {Shard: 1}}
		w.cluster.Replicas = 1
		w.cluster.Shards = append(w.cluster.Shards[:1], wire.ShardReplicas{Shard: 1, Voters: []string{w.vitals[1].Member}})
	}},
	{"no majority", "critical replicas_disagree n1", "the voter that leads the fewest", func(w *world) {
		w.vitals[0].Shards = []wire.ReplicaVitals{{Leading: true, Disputed: true}}
	}},
	{"clocks differ by seconds", "", "", clocksAhead(0, 59*time.Second, 0)},
	{"older nodes report no clock", "", "", clocksAhead(0)},
	{"a clock is ahead", "warning clock_wrong n2", "n2's clock is 8 h ahead of n1's", clocksAhead(0, 8*time.Hour-time.Second, 0)},
	{"a clock is behind", "warning clock_wrong n1", "n1's clock is 10 min behind n3's", clocksAhead(-10*time.Minute, 0, 0)},
	{"two clocks drift apart", "warning clock_wrong n3", "1 min ahead of n1's", clocksAhead(-25*time.Second, 0, 35*time.Second)},
	{"only two clocks are known", "warning clock_wrong n1", "on each node's machine", clocksAhead(0, -time.Hour)},
	{"current ids are expired", "warning clock_wrong", "in 8 h at the earliest", func(w *world) {
		w.vitals[0].Shards = []wire.ReplicaVitals{{Leading: true, IDsExpiredFor: 8 * time.Hour}}
	}},
	{"a voter lags", "warning voter_lagging n3", "transactions may wait until n3 has caught up", func(w *world) {
		w.cluster.Shards[0].Lagging = []wire.LaggingVoter{{Member: w.cluster.Members[2].ID, Entries: 9000, Lag: 2 * time.Minute}}
	}},
	{"isolation explains a lag", "warning node_impaired n3", "", func(w *world) {
		w.cluster.Shards[0].Lagging = []wire.LaggingVoter{{Member: w.cluster.Members[2].ID, Entries: 9000, Lag: 2 * time.Minute}}
		w.vitals[2].Impairment = &wire.Impairment{Isolated: true}
	}},
	{"one slow write", "", "", func(w *world) { w.vitals[0].LogWrites, w.vitals[0].LogLatency = 5, 300*time.Millisecond }},
	{"an impaired leader explains silence", "critical node_impaired n1", "212 transactions", func(w *world) {
		w.silent(time.Hour)
		w.vitals[0].Impairment = &wire.Impairment{Services: []string{"a"}}
	}},
	{"an impaired leader may explain silence", "critical service_silent a, critical node_impaired n1", "Repair node n1", func(w *world) {
		w.silent(time.Hour)
		w.vitals[0].Impairment = &wire.Impairment{Services: []string{"b"}}
	}},
	{"an impaired follower explains nothing", "critical service_silent a, warning node_impaired n2", "n2 cannot connect to a", func(w *world) {
		w.silent(time.Hour)
		w.vitals[1].Impairment = &wire.Impairment{Services: []string{"a"}}
	}},
	{"an isolated node", "warning node_impaired n2", "cannot connect to node n2", func(w *world) {
		w.vitals[1].Responded, w.vitals[1].Impairment = false, &wire.Impairment{Isolated: true}
	}},
	{"an impaired node stops", "warning node_down n2", "", func(w *world) {
		w.stop(1)
		w.vitals[1].Impairment = &wire.Impairment{Services: []string{"a"}}
	}},
	{"slow log", "warning log_slow n1", "300 ms", func(w *world) { w.vitals[0].LogWrites, w.vitals[0].LogLatency = 500, 300*time.Millisecond }},
	{"backlogs fill the memory", "critical memory_low n2, warning memory_low n1", "Outboxes hold 300 MiB", func(w *world) {
		w.vitals[0].Memory = wire.Memory{Budget: 500 << 20, Use: wire.MemoryUse{Outbox: 300 << 20}}
		w.vitals[1].Memory = wire.Memory{Budget: 400 << 20, Use: wire.MemoryUse{Outbox: 300 << 20}}
	}},
	{"outcomes fill the memory", "critical memory_low n2", "all new work", func(w *world) {
		w.vitals[0].Memory = wire.Memory{Budget: 400 << 20, Use: wire.MemoryUse{Retained: 300 << 20}}
		w.vitals[1].Memory = wire.Memory{Budget: 300 << 20, Use: wire.MemoryUse{Retained: 300 << 20}}
	}},
	{"disks", "critical disk_low n2, warning disk_low n1", "600 MiB", func(w *world) { w.vitals[0].Disk.Free, w.vitals[1].DiskLow = 600<<20, true }},
	{"valid", "", "", func(w *world) { w.expires(expiryWarning) }},
	{"expires", "warning certificate_expires n1", "peer certificate of node n1 expires in 5 days", func(w *world) { w.expires(5 * day) }},
	{"expired", "critical certificate_expires n1", "expired 2 h ago", func(w *world) { w.expires(-2 * time.Hour) }},
	{"short-lived and fresh", "", "", func(w *world) {
		w.vitals[0].Certificates = []wire.Certificate{{Use: "api", Expires: ago(-day), Notice: day / 4}}
	}},
	{"a short-lived certificate hides no other", "warning certificate_expires n1", "peer certificate", func(w *world) {
		w.expires(5 * day)
		w.vitals[0].Certificates[0] = wire.Certificate{Use: "api", Expires: ago(-day), Notice: day / 4}
	}},
	{"an issuer is down", "warning file_unusable n2", "cannot fetch the keys of a JWT issuer", func(w *world) {
		w.vitals[1].Unusable = []wire.UnusableFile{{Flag: wire.IssuersFlag, Why: "503"}}
	}},
	{"a service's certificate", "warning certificate_expires service a", "service a at b:1 expires in 3 days", func(w *world) {
		w.vitals[0].Presented = []wire.PresentedCertificate{{Use: "service", Holder: "a", Address: "a:1", Expires: ago(-5 * day)}}
		w.vitals[1].Presented = []wire.PresentedCertificate{{Use: "service", Holder: "a", Address: "b:1", Expires: ago(-3 * day)}}
	}},
	{"a client's certificate", "critical certificate_expires client shop", "client shop expires in 2 h", func(w *world) {
		w.vitals[1].Presented = []wire.PresentedCertificate{{Use: "client", Holder: "shop", Expires: ago(-2 * time.Hour)}}
	}},
	{"filters are nearly whole", "", "", func(w *world) { w.keyFilters(90<<20, 100<<20) }},
	{"filters lack memory", "warning idempotency_slow n1", "50 MiB of the 100 MiB", func(w *world) { w.keyFilters(50<<20, 100<<20) }},
	{"unusable file", "warning file_unusable n2", "--identities: line 3", func(w *world) {
		w.vitals[1].Unusable = []wire.UnusableFile{{Flag: "--identities", Why: "line 3"}}
	}},
	{"unusable operations file", "warning file_unusable a", "pod-2 may fail to restart", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.UnusableFile, Service: "a", Count: 1, Names: []string{"pod-2"}, Error: "line 3"}}
	}},
	{"a canary", "notice operations_pending a", "pod-1 and pod-2 differ", func(w *world) {
		w.vitals[0].Problems = []problem.Problem{{Kind: problem.DifferentStatements, Service: "a", Count: 2, Names: []string{"pod-1", "pod-2"}}}
	}},
	{"one directory is gone", "critical file_unusable n2", "assent cluster remove n2", func(w *world) { w.vitals[1].DirectoryGone = true }},
	{"the only directory is gone", "critical file_unusable n1", "assent backup --out FILE", func(w *world) {
		w.sized(1, 1, 3)
		w.vitals[0].DirectoryGone, w.cluster.Shards[0].Leader = true, ""
	}},
	{"a single node", "", "", func(w *world) { w.sized(1, 1, 3) }},
	{"one node is left of several", "warning voters_missing", "Add 2 nodes.", func(w *world) { w.sized(1, 1, 3); w.cluster.HadPeers = true }},
	{"one node is left, as intended", "", "", func(w *world) { w.sized(1, 1, 1); w.cluster.HadPeers = true }},
	{"a node is leaving", "", "", func(w *world) { w.cluster.Members[1].Leaving = true }},
	{"a leaving node is down", "warning node_down n2", "It is being removed", func(w *world) { w.stop(1); w.cluster.Members[1].Leaving = true }},
	{"a removal waits", "warning node_down n3, warning removal_waiting n2", "waits, because n3 is down", func(w *world) {
		w.stop(2)
		w.cluster.Members[1].Leaving, w.cluster.Members[1].RemovalObstacle = true, "n3 is down"
		w.cluster.Members[1].RemovalWaitsFor = []string{w.cluster.Members[2].ID}
	}},
	{"this node was removed", "warning node_removed n1", "assent status --url http://n3", func(w *world) {
		w.stop(1)
		w.cluster.Members[2].HTTP = "http://n3"
		w.cluster.Removed, w.cluster.Members = true, w.cluster.Members[1:]
	}},
	{"a second node has joined", "notice voters_missing", "Add 1 node.", func(w *world) { w.sized(2, 1, 3) }},
	{"a node is joining", "notice node_down n4", "", func(w *world) {
		w.cluster.Members = append(w.cluster.Members, wire.Member{ID: "n4@4", Name: "n4", State: "down"})
	}},
	{"nodes without a vote", "warning node_down n2, notice node_down n3", "", func(w *world) {
		w.sized(3, 1, 1)
		w.stop(1)
		w.stop(2)
		w.vitals[2].Heard = ago(time.Second)
	}},
	{"a third node is catching up", "notice voters_missing", "The balancer is adding", func(w *world) { w.sized(3, 2, 3) }},
	{"growing to five", "notice voters_missing", "assent cluster replicas 3", func(w *world) { w.sized(3, 3, 5) }},
	{"two voters are left", "warning voters_missing", "Shard 0 has only 2 of 3 voters", func(w *world) { w.sized(2, 2, 3) }},
	{"the third node is drained", "warning voters_missing", "assent cluster undrain n3", func(w *world) {
		w.sized(3, 2, 3)
		w.cluster.Members[2].Draining = true
	}},
	{"never backed up", "notice backup_old", "No backup", func(w *world) { w.vitals[0].Started = ago(9 * day) }},
	{"old backup", "warning backup_old", "3 days old", func(w *world) { w.vitals[0].Backup, w.vitals[1].Backup = ago(3*day), ago(9*day) }},
	{"a healthy history", "", "", func(w *world) { w.vitals[0].History = &wire.Archive{Oldest: ago(time.Hour)} }},
	{"history cannot be written", "warning history_failed n1", "no space left", func(w *world) { w.vitals[0].History = &wire.Archive{Failure: "no space left"} }},
	{"damaged history", "warning history_failed n1", "delete /d/damaged", func(w *world) { w.vitals[0].History = &wire.Archive{Damaged: "/d/damaged"} }},
	{"gaps", "notice history_gap n2", "lacks 12 transactions", func(w *world) {
		w.vitals[1].History = &wire.Archive{Gaps: []wire.Gap{{Records: 5}, {Records: 7, Refilling: true}}}
	}},
	{"history holds two days", "", "", func(w *world) { w.vitals[0].History = &wire.Archive{Oldest: ago(2 * day), Trimmed: ago(time.Minute)} }},
	{"short history", "notice history_short n1", "only 2 h", func(w *world) {
		w.vitals[0].History = &wire.Archive{Oldest: ago(2 * time.Hour), Trimmed: ago(time.Minute)}
	}},
	{"keys are known for a day", "", "", func(w *world) { w.vitals[0].History = &wire.Archive{KeysInUse: true, MaxAge: day} }},
	{"no history and no keys", "", "", func(w *world) { w.vitals[0].History = &wire.Archive{Off: true} }},
	{"keys after a restore", "critical idempotency_lost", "assent history accept-loss", func(w *world) {
		for i := range w.vitals {
			w.vitals[i].History = &wire.Archive{KeysInUse: true, Keys: wire.KeyStore{RejectedUntil: ago(-time.Hour)}}
		}
	}},
	{"a restore without keys", "notice idempotency_lost", "assent history accept-loss", func(w *world) {
		w.vitals[0].History = &wire.Archive{Keys: wire.KeyStore{RejectedUntil: ago(-time.Hour)}}
	}},
	{"a disk is nearly too full for keys", "warning disk_low n2", "Below 512 MiB, its shards reject", func(w *world) {
		w.vitals[1].Disk.Size, w.vitals[1].Disk.Free, w.vitals[1].Disk.MinFree = 1<<31, 1000<<20, 256<<20
		w.vitals[1].History = &wire.Archive{KeysInUse: true, Keys: wire.KeyStore{MinFree: 512 << 20}}
	}},
	{"keys fit twice", "", "", func(w *world) {
		w.vitals[0].History = &wire.Archive{KeysInUse: true, Keys: wire.KeyStore{Period: day, Expected: 50, Capacity: 100, Limit: "memory"}}
	}},
	{"keys grow too fast", "warning idempotency_capacity n1", "memory for 100", func(w *world) {
		w.vitals[0].History = &wire.Archive{KeysInUse: true, Keys: wire.KeyStore{Period: day, Expected: 51, Capacity: 100, Limit: "memory"}}
	}},
	{"no room for keys", "critical idempotency_full n1", "no disk space", func(w *world) {
		w.vitals[0].History = &wire.Archive{KeysInUse: true, Keys: wire.KeyStore{Full: "disk space"}}
	}},
	{"no room for keys after a restart", "critical idempotency_full n1", "deletes no keys before 2040-01-02T03:04:00Z", func(w *world) {
		resumes := time.Date(2040, 1, 2, 3, 4, 0, 0, time.UTC)
		w.vitals[0].History = &wire.Archive{KeysInUse: true, Keys: wire.KeyStore{Full: "memory", ExpiryResumes: resumes}}
	}},
	{"dropped keys", "critical idempotency_full n1", "After that, it rejects", func(w *world) {
		w.vitals[0].History = &wire.Archive{KeysInUse: true, Keys: wire.KeyStore{Period: day, Dropped: true, GraceEnds: ago(-day)}}
	}},
	{"a gap blocks keys", "warning history_gap n1", "HISTORY_INCOMPLETE", func(w *world) {
		w.vitals[0].History = &wire.Archive{KeysInUse: true, MaxAge: day, Gaps: []wire.Gap{{Records: 7, Refilling: true}}}
	}},
	{"overload", "warning overload", "7 were rejected with OVERLOADED", func(w *world) { w.vitals[1].Rejections = map[string]int{"OVERLOADED": 7} }},
	{"the worst overload is named first", "warning overload", "A key of b is overloaded: 7 requests", func(w *world) {
		w.vitals[0].Rejections = map[string]int{"OVERLOADED": 7}
		w.vitals[0].Overloads = []wire.Overload{{Cause: "service", Service: "a", Rejected: 3}, {Cause: "key", Service: "b", Rejected: 2}}
		w.vitals[1].Overloads = []wire.Overload{{Cause: "key", Service: "b", Rejected: 2}}
	}},
	{"calls queue inside a service", "notice overload", "A max_in_flight of 6 would", func(w *world) {
		w.a.MaxInFlight = 128
		w.vitals[1].Queueing = map[string]int{"a": 6}
	}},
	{"max_in_flight has been lowered since", "", "", func(w *world) {
		w.a.MaxInFlight = 6
		w.vitals[1].Queueing = map[string]int{"a": 6}
	}},
	{"a service that is down is not overloaded", "critical service_silent a, warning overload", "a is down: 7 requests", func(w *world) {
		w.silent(time.Hour)
		w.vitals[0].Rejections = map[string]int{"OVERLOADED": 7}
		w.vitals[0].Overloads = []wire.Overload{{Cause: "service_down", Service: "a", Rejected: 7}}
	}},
	{"an instance restarts", "", "", func(w *world) { w.failingInstance(time.Minute, "refused") }},
	{"an instance fails", "warning instance_failing a", "remove-instance a pod-2", func(w *world) { w.failingInstance(time.Hour, "refused") }},
	{"silence covers instances", "critical service_silent a", "", func(w *world) { w.silent(time.Hour); w.failingInstance(time.Hour, "refused") }},
	{"new operations", "", "", func(w *world) { w.pendingOperations(time.Minute) }},
	{"operations stay pending", "warning operations_pending a", "Version 2", func(w *world) { w.pendingOperations(time.Hour) }},
	{"no keys", "notice no_keys a", "one at a time", func(w *world) { w.vitals[1].NoKeys = map[string]int{"a": 1} }},
	{"no keys explain a queue", "warning no_keys a", "1 transaction is waiting now", func(w *world) { w.vitals[1].NoKeys = map[string]int{"a": 1}; w.queue("a", "", "h", "t") }},
	{"a burst reaches the branch limit", "", "", func(w *world) {
		w.a.Health.BranchLimit = wire.BranchLimit{FirstRejected: ago(4 * time.Second), LastRejected: ago(0)}
	}},
	{"no branch opens", "warning branch_limit a", "at its limit of open branches for 20 s", func(w *world) {
		w.a.Health.BranchLimit = wire.BranchLimit{FirstRejected: ago(20 * time.Second), LastRejected: ago(0)}
	}},
	{"transactions give up on a branch", "warning branch_limit a", "at least 10 transactions", func(w *world) { w.a.Health.BranchLimit.GaveUp = 10 }},
	{"longer queue first", "warning key_queue b, warning key_queue a", "for k of b", func(w *world) { w.queue("a", "k", "h", "t"); w.queue("b", "k", "h", "u", "v") }},
	{"a signature has just been rejected", "warning service_refusing a", "", func(w *world) {
		w.silent(time.Second)
		w.a.Health.Cause = failure.SignatureRefused
	}},
	{"an idle service rejected the last calls", "notice service_refusing a", "no pending work", func(w *world) {
		w.silent(day)
		w.a.Health.Cause, w.a.Health.InDoubt, w.a.OpenTransactions = failure.SignatureRefused, 0, 0
	}},
	{"a message is a long job", "notice message_failing a", "202", func(w *world) {
		w.failingMessages(messageFailureAge, "status 202")
		w.a.Health.MessageCause = failure.InProgress
	}},
	{"no agent has the check", "critical check_failing a", "why local commits are off", func(w *world) {
		w.a.Health.FailingChecks, w.a.Health.ChecksFailingSince = 1, ago(checkFailureAge)
		w.has("active", "c", wire.Branch{Action: "check", When: "check", State: "acting"})
		w.byState["active"][0].AwaitsLocalCommit = true
	}},
	{"a service is scaled to zero", "notice instance_failing a", "scaled to zero", func(w *world) {
		w.a.OpenTransactions = 0
		w.a.Instances = []wire.Instance{{Name: "pod-1", Health: wire.InstanceHealth{FailingSince: ago(time.Hour), Confirmed: true}}}
	}},
	{"the old cluster ended a transaction", "notice hazard", "had already ended", func(w *world) {
		w.has("hazard", "h", wire.Branch{Settlement: &wire.Settlement{Reason: wire.EndedByOldClusterReason}})
	}},
	{"a drain keeps a zone crowded", "warning zone_holds_quorum", "undrain n4", func(w *world) {
		w.inZones("a", "a", "b", "c")
		w.cluster.Members[3].Draining = true
	}},
	{"unprotected", "warning unprotected", "n2 can be reached", func(w *world) { w.cluster.Members[1].Protection = wire.ProtectionNone }},
	{"a list hangs", "critical service_silent a, warning incomplete", "on waits is incomplete", func(w *world) { w.silent(time.Hour); w.hangs = true }},
	{"a node does not tell", "warning incomplete", "on vitals is incomplete", func(w *world) { w.vitals[1].Responded = false }},
	{"starting", "critical incomplete", "not started", func(w *world) { w.starting = wire.NotStarted() }},
}

func TestEveryKindOfProblemYieldsAFindingWithAdvice(t *testing.T) {
	covered := map[Brief]bool{}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := calm()
				c.change(w)
				s := NewCache(w).Get()
				var got []string
				for _, f := range s.Findings {
					covered[Brief{Kind: f.Kind, Severity: f.Severity}] = true
					got = append(got, strings.TrimSpace(fmt.Sprintf("%s %s %s", f.Severity, f.Kind, f.Subject)))
					if f.Cause == "" || f.Outlook == "" || len(f.Remedies) == 0 {
						t.Errorf("it leaves the reader alone: %+v", f)
					}
				}
				if strings.Join(got, ", ") != c.want || !strings.Contains(fmt.Sprint(s.Findings), c.says) {
					t.Errorf("want %q with %q: %+v", c.want, c.says, s.Findings)
				}
				status, _, _ := strings.Cut(c.want, " ")
				if status == "" || status == "notice" {
					status = "ok"
				}
				if s.Status() != status {
					t.Errorf("status %s, want %s", s.Status(), status)
				}
			})
		})
	}
	for kind, row := range kinds {
		for _, severity := range bySeverity {
			if _, listed := row.delays[severity]; listed != covered[Brief{Kind: kind, Severity: severity}] {
				t.Errorf("%s %s must be in both the cases and the table of kinds, or in neither", severity, kind)
			}
		}
	}
}

// The head of a blocked key may be undecided, and then it has no message that could be dropped.
func TestBlockedKeyAdvisesADropOnlyIfAMessageFails(t *testing.T) {
	for _, failing := range []int{0, 1} {
		v := &wire.Service{}
		v.Health.FailingMessages = failing
		v.Health.OrderLag = wire.OrderLag{Key: "t/k", Head: "t1", Behind: 1, Since: ago(orderLagAge)}
		remedies := fmt.Sprint((&Snapshot{At: ago(0)}).orderKeyLagging(v)[0].Remedies)
		if strings.Contains(remedies, "txn settle") != (failing > 0) || !strings.Contains(remedies, "undecided") {
			t.Errorf("with %d failing messages: %s", failing, remedies)
		}
	}
}

func TestRedactedFindingsOmitServiceErrorText(t *testing.T) {
	w := calm()
	w.failingMessages(time.Hour, "secret")
	w.failingInstance(time.Hour, "secret")
	w.a.Health.Recent = wire.RecentCalls{FailedPrepares: 10, PrepareError: "secret"}
	w.vitals[0].Problems = []problem.Problem{{Kind: problem.UnusableFile, Service: "a", Count: 1, Names: []string{"pod-2"}, Error: "secret"}}
	w.vitals[0].SweepErrors = []wire.SweepError{{Service: "b", Error: "secret"}}
	w.vitals[0].OrphanCounts, w.vitals[0].Orphans = map[string]int{"a": 1}, []wire.Orphan{{Service: "a", Cause: wire.OrphanRollbackFailed, Error: "secret"}}
	s := NewCache(w).Get()
	if redacted := fmt.Sprint(*s.Redacted(func(string, string) string { return "" })); strings.Contains(redacted, "secret") {
		t.Errorf("the copy: %s", redacted)
	}
	if n := strings.Count(fmt.Sprint(*s), "secret"); n != 12 {
		t.Errorf("the shared snapshot has %d of its 12 quotations", n)
	}
}

func TestRedactedFindingsOmitTheErrorOfAConflict(t *testing.T) {
	w := calm()
	w.a.Health.Recent.Conflicts = wire.Conflicts{Branches: 10, ConflictSeconds: 1<<10 - 1, Error: "secret"}
	s := NewCache(w).Get()
	if redacted := fmt.Sprint(*s.Redacted(func(string, string) string { return "" })); strings.Contains(redacted, "secret") {
		t.Errorf("the copy: %s", redacted)
	}
	if got := s.Findings[0].LastError; got != "secret" {
		t.Errorf("the shared snapshot's last error = %q", got)
	}
}

// transferring has no leader when it is first read.
type transferring struct{ *world }

func (w transferring) Cluster(ctx context.Context) (wire.Cluster, error) {
	c, err := w.world.Cluster(ctx)
	if w.asked.Load() == 1 {
		c.Shards = []wire.ShardReplicas{{Voters: c.Shards[0].Voters}}
	}
	return c, err
}

func TestTransferOfLeadershipIsNoFinding(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		if found := NewCache(transferring{calm()}).Get().Findings; len(found) > 0 {
			t.Errorf("got %+v", found)
		}
	})
}

func TestViewersShareASnapshot(t *testing.T) {
	w := calm()
	bubble.Test(t, func(t *testing.T) {
		c := NewCache(w)
		view := func(want int32) {
			t.Helper()
			var wg sync.WaitGroup
			for range 20 {
				wg.Go(func() { c.Get() })
			}
			if wg.Wait(); w.asked.Load() != want {
				t.Errorf("%d snapshots, want %d", w.asked.Load(), want)
			}
		}
		view(1)
		time.Sleep(snapshotTTL - 1)
		view(1)
		time.Sleep(time.Hour)
		view(2)
		c.Expire()
		view(3)
	})
}

func TestSnapshotDoesNotWaitForALeaderlessShard(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for state, wait := range map[wire.MemberState]time.Duration{"down": 0, "up": transferWait} {
			w, began := calm(), time.Now()
			w.hangs, w.cluster.Shards[0].Leader, w.cluster.Members[0].State = true, "", state
			if s := NewCache(w).Get(); s.At.Sub(began) != wait || !slices.Equal(s.Missing, []string{"services", "waits", "hazards"}) {
				t.Errorf("with a node %s: after %v, %v are missing", state, s.At.Sub(began), s.Missing)
			}
		}
	})
}

func TestFindingsCountQueuedMessages(t *testing.T) {
	held := func(order string) func(*world) {
		return func(w *world) {
			w.byState["hazard"] = []wire.Transaction{{ID: "h", Hazard: true, Branches: []wire.Branch{
				{Service: "b", Hazard: "rolled_back"}, {Service: "a", When: "after_commit", State: "held", Order: order},
			}}}
		}
	}
	failing := func(w *world) { w.failingMessages(time.Hour, "status 422") }
	for name, c := range map[string]struct {
		change func(*world)
		queued int
		want   bool
	}{
		"a message keeps failing":     {failing, 7, true},
		"nothing waits for it":        {failing, 0, false},
		"its service is down":         {func(w *world) { w.silent(time.Hour); failing(w) }, 7, true},
		"a hazard holds it back":      {held("order/17"), 7, true},
		"the held message has no key": {held(""), 7, false},
	} {
		w := calm()
		c.change(w)
		w.a.Health.QueuedMessages = c.queued
		found := NewCache(w).Get().Findings
		text := fmt.Sprint(found)
		if len(found) != 1 || strings.Contains(text, "7 messages to a are queued behind") != c.want || strings.Contains(text, "frees those") != c.want {
			t.Errorf("%s: %s", name, text)
		}
	}
}

func TestMessagesBehindOnePhaseCommitAreReported(t *testing.T) {
	s := &Snapshot{Services: []wire.Service{{ServiceSpec: wire.ServiceSpec{Name: "events"}, Health: wire.ServiceHealth{QueuedMessages: 2}}}}
	for onePhase, want := range map[bool]int{true: 1, false: 0} {
		undecided := []wire.Transaction{{OnePhase: onePhase, Branches: []wire.Branch{{Service: "db"}, {Service: "events", Order: "k"}}}}
		if got := s.queuedBehindOnePhase("db", undecided); len(got) != want {
			t.Errorf("one phase %t: consequences = %+v, want %d", onePhase, got, want)
		}
	}
}
