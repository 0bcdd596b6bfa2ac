//go:build deep

package e2e

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/internal/test/support/kafkatest"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/natstest"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/rabbittest"
	"github.com/assent-tx/assent/internal/test/support/redistest"
)

// benchServer starts a server for an agent of some kind, and returns its DSN.
type benchServer struct {
	kind  string
	start func(testing.TB) string
}

var (
	benchDatabases = []benchServer{
		{"mysql", func(t testing.TB) string { return "mysql://root@" + mysqltest.Start(t, mysqltest.Options{}).Address }},
		{"redis", func(t testing.TB) string { return redistest.Start(t, redistest.Options{}).DSN(0) }},
	}
	benchBrokers = []benchServer{
		{"kafka", func(t testing.TB) string { return kafkatest.Start(t).DSN() }},
		{"nats", func(t testing.TB) string { return natstest.Start(t).URL() }},
		{"rabbitmq", func(t testing.TB) string { return rabbittest.Start(t).URL("%2F") }},
	}
)

// The command fails unless its audit passes.
func TestBenchDatabasesPassesItsAudit(t *testing.T) {
	t.Parallel()
	for _, s := range benchDatabases {
		t.Run(s.kind, func(t *testing.T) {
			dsn := s.start(t)
			for _, inside := range []bool{false, true} { // the second run has another coordinator, and must replace what the first left behind
				r := benchReport[bench.Report](t, "--participants", s.kind, "--dsn", dsn, "--dsn", dsn, "--inside="+strconv.FormatBool(inside),
					"--concurrency", "4", "--rounds", "1", "--duration", "400ms", "--warmup", "50ms")
				if r.Agent != s.kind || r.Transactions == 0 || r.FloorTxnPerSecond <= 0 || (r.AgentRSS == 0) != inside {
					t.Errorf("%+v", r)
				}
			}
		})
	}
}

// startBenchPostgres starts a server with room for the pools of both an agent and a baseline.
func startBenchPostgres(t testing.TB) string {
	return pgtest.Start(t, "max_connections = 250", "max_prepared_transactions = 300").DSN("postgres")
}

// paymentFlags starts two servers, and returns the flags for payments between them, followed by more.
func paymentFlags(t testing.TB, participants, more string) []string {
	flags := []string{"--participants", participants}
	for range 2 {
		if participants == "mysql" {
			flags = append(flags, "--dsn", "mysql://root@"+mysqltest.Start(t, mysqltest.Options{}).Address)
		} else {
			flags = append(flags, "--dsn", startBenchPostgres(t))
		}
	}
	return append(flags, strings.Fields(more)...)
}

// The command fails unless its audit passes.
func TestBenchPaymentsPassesItsAudit(t *testing.T) {
	t.Parallel()
	for _, participants := range []string{"postgres-agents", "mysql"} {
		t.Run(participants, func(t *testing.T) {
			flags := paymentFlags(t, participants, "--concurrency 32 --rounds 1 --duration 500ms --warmup 50ms")
			cases := []string{
				"--payments reservations,statements,loop",
				"--payments reservations,statements --hot --delay 2ms --refuse 0.5 --read-every 100ms",
			}
			if participants != "mysql" {
				cases = append(cases, "--payments changes,plain", "--payments changes --hot --refuse 0.5 --read-every 100ms")
			}
			for _, more := range cases {
				r := benchReport[bench.PaymentsReport](t, append(strings.Fields(more), flags...)...)
				if len(r.Forms) != 1+strings.Count(more, ",") || r.AgentRSS <= 0 {
					t.Errorf("%s: got %+v, want every form and the agents' memory", more, r)
				}
				for _, f := range r.Forms {
					if f.Committed == 0 || f.Ratio <= 0 || (f.Refused > 0) != r.Hot || (f.Reads > 0) != r.Hot {
						t.Errorf("%s: got %+v, want commits, and refusals and reads only if requested", more, f)
					}
				}
			}
		})
	}
}

// The command fails unless its audit passes.
func TestBenchOrdersPassesItsAudit(t *testing.T) {
	t.Parallel()
	for _, participants := range []string{"postgres", "mysql"} {
		t.Run(participants, func(t *testing.T) {
			for orders, forms := range map[string]int{"inside,separate,early,first,saga,plain": 6, "first,saga --hot": 2} {
				flags := paymentFlags(t, participants, "--orders "+orders+" --concurrency 8 --rounds 1 --duration 300ms --warmup 50ms")
				r := benchReport[bench.OrdersReport](t, flags...)
				if len(r.Forms) != forms || slices.ContainsFunc(r.Forms, func(f bench.OrderResult) bool { return f.Committed == 0 || f.Ratio <= 0 }) {
					t.Errorf("got %+v, want commits in every form", r)
				}
			}
		})
	}
}

func TestBenchOwnBranchesCountsStatements(t *testing.T) {
	t.Parallel()
	flags := strings.Fields("--participants postgres --orders named,own,bare --hot --concurrency 2 --rounds 1 --duration 300ms --warmup 50ms --dsn")
	r := benchReport[bench.OrdersReport](t, append(flags, startBenchPostgres(t))...)
	const bare = 3 * 4     // BEGIN, the write, PREPARE TRANSACTION and COMMIT PREPARED in each database
	const own = bare + 3*5 // also begin_own, the three statements of the seal, and the vote
	// The agents' background work counts too.
	if min(r.Forms[0].Statements, r.Forms[1].Statements) < own || r.Forms[2].Statements < bare {
		t.Errorf("got %+v, want at least %d and %d statements", r.Forms, own, bare)
	}
}

// BenchmarkPayments runs `assent bench --payments` for each case. With -v it prints the reports.
func BenchmarkPayments(b *testing.B) {
	const hot = "--hot --delay 10ms --concurrency 256 "
	for _, participants := range []string{"postgres-agents", "mysql"} {
		for _, c := range []struct{ name, flags string }{
			{"hot", hot + "--payments reservations,statements"},
			{"refused", hot + "--payments reservations --refuse 0.5"},
			{"reader", hot + "--payments reservations --read-every 1s"},
			{"random", "--concurrency 64 --payments reservations,loop"},
			{"single", "--concurrency 1 --payments reservations,statements"},
			{"statements", "--concurrency 16 --payments statements,loop"},
		} {
			b.Run(participants+"/"+c.name, func(b *testing.B) {
				flags := paymentFlags(b, participants, c.flags+" --rounds 3 --duration 9s --warmup 1s")
				for b.Loop() {
					r := benchReport[bench.PaymentsReport](b, flags...)
					r.Print(b.Output())
					b.ReportMetric(r.Forms[0].PerSecond, "payments/s")
					b.ReportMetric(r.AgentRSS, "agent_MiB")
				}
			})
		}
	}
}

func TestBenchBrokersMeasuresAssentAndOutbox(t *testing.T) {
	t.Parallel()
	outbox := pgtest.Start(t).DSN("postgres")
	for i, s := range benchBrokers {
		t.Run(s.kind, func(t *testing.T) {
			r := benchReport[bench.QueueReport](t, "--participants", s.kind, "--dsn", s.start(t), "--outbox", outbox,
				"--update", []string{"reservations", "statements", "sql"}[i%3],
				"--concurrency", "4", "--shards", "2", "--rounds", "1", "--duration", "800ms", "--warmup", "50ms")
			for _, x := range []bench.QueueResult{r.WithUpdate.Assent, r.WithUpdate.Outbox, r.EventOnly.Assent, r.EventOnly.Outbox} {
				if x.Events == 0 || x.EventsPerSecond <= 0 || x.CommitP50 <= 0 || r.AgentRSS <= 0 {
					t.Fatalf("%+v", r)
				}
			}
		})
	}
}

// The command fails unless its audit passes.
func TestBenchPublishesWithALocalCommit(t *testing.T) {
	t.Parallel()
	r := benchReport[bench.QueueReport](t, "--participants", "nats", "--inside", "--dsn", natstest.Start(t).URL(),
		"--outbox", pgtest.Start(t).DSN("postgres"), "--update", "local", "--concurrency", "4", "--rounds", "1", "--duration", "800ms", "--warmup", "50ms")
	if r.WithUpdate.Assent.Events == 0 || r.WithUpdate.Assent.DelayP50 == 0 || r.AgentRSS != 0 {
		t.Errorf("got %+v, want events that follow their commits, and no separate agent", r)
	}
}

// The loop's prepared transactions must not collide in the server. The data directory does not exist yet.
func TestBenchPaymentsOnOneServer(t *testing.T) {
	t.Parallel()
	server := pgtest.Start(t)
	r := benchReport[bench.PaymentsReport](t, "--participants", "postgres", "--payments", "reservations,loop",
		"--dsn", server.DSN("postgres"), "--dsn", server.DSN("template1"), "--dir", filepath.Join(t.TempDir(), "new", "data"),
		"--concurrency", "4", "--rounds", "1", "--duration", "300ms", "--warmup", "50ms")
	if r.Forms[0].Committed == 0 || r.Forms[1].Committed == 0 || r.AgentRSS != 0 {
		t.Errorf("got %+v, want commits in both forms, and no separate agent", r)
	}
}

func TestBenchRejectsOneDatabaseForTwoParticipants(t *testing.T) {
	t.Parallel()
	dsn := pgtest.Start(t).DSN("postgres")
	cmd := exec.CommandContext(t.Context(), must(t, released), "bench", "--participants", "postgres", "--dsn", dsn, "--dsn", dsn)
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "databases 1 and 2 are the same") {
		t.Errorf("got %v: %s", err, out)
	}
}

// BenchmarkAgents runs `assent bench` with 16 clients for each kind of agent. With -v it prints the reports.
func BenchmarkAgents(b *testing.B) {
	for _, s := range benchDatabases {
		b.Run(s.kind, func(b *testing.B) {
			first, second := s.start(b), s.start(b)
			for b.Loop() {
				r := benchReport[bench.Report](b, "--participants", s.kind, "--dsn", first, "--dsn", second, "--concurrency", "16", "--rounds", "5", "--duration", "15s")
				r.Print(b.Output())
				b.ReportMetric(r.RatioToFloor, "ratio_to_floor")
				b.ReportMetric(r.AgentRSS, "agent_MiB")
			}
		})
	}
	for _, s := range benchBrokers {
		b.Run(s.kind, func(b *testing.B) {
			broker, outbox := s.start(b), pgtest.Start(b).DSN("postgres")
			for b.Loop() {
				r := benchReport[bench.QueueReport](b, "--participants", s.kind, "--dsn", broker, "--outbox", outbox, "--concurrency", "16", "--rounds", "3", "--duration", "15s")
				r.Print(b.Output())
				b.ReportMetric(r.WithUpdate.Ratio, "ratio_to_outbox")
				b.ReportMetric(r.WithUpdate.Assent.DelayP50, "delay_ms")
				b.ReportMetric(r.WithUpdate.Outbox.DelayP50, "outbox_delay_ms")
				b.ReportMetric(r.AgentRSS, "agent_MiB")
			}
		})
	}
}
