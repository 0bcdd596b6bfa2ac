//go:build deep

package e2e

import (
	"testing"

	"github.com/assent-tx/assent/internal/demo/bench"
	"github.com/assent-tx/assent/internal/test/kafkatest"
	"github.com/assent-tx/assent/internal/test/mysqltest"
	"github.com/assent-tx/assent/internal/test/natstest"
	"github.com/assent-tx/assent/internal/test/pgtest"
	"github.com/assent-tx/assent/internal/test/rabbittest"
	"github.com/assent-tx/assent/internal/test/redistest"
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
func TestBenchDatabases(t *testing.T) {
	t.Parallel()
	for _, s := range benchDatabases {
		t.Run(s.kind, func(t *testing.T) {
			dsn := s.start(t)
			for range 2 { // the second run has another coordinator, and must replace what the first left behind
				r := benchReport[bench.Report](t, "--participants", s.kind, "--dsn", dsn, "--dsn", dsn, "--concurrency", "4", "--rounds", "1", "--duration", "400ms", "--warmup", "50ms")
				if r.Agent != s.kind || r.Transactions == 0 || r.FloorTxnPerSecond <= 0 || r.AgentRSS <= 0 {
					t.Errorf("%+v", r)
				}
			}
		})
	}
}

func TestBenchBrokers(t *testing.T) {
	t.Parallel()
	outbox := pgtest.Start(t).DSN("postgres")
	for _, s := range benchBrokers {
		t.Run(s.kind, func(t *testing.T) {
			r := benchReport[bench.QueueReport](t, "--participants", s.kind, "--dsn", s.start(t), "--outbox", outbox,
				"--concurrency", "4", "--shards", "2", "--rounds", "1", "--duration", "800ms", "--warmup", "50ms")
			for _, x := range []bench.QueueResult{r.WithUpdate.Assent, r.WithUpdate.Outbox, r.EventOnly.Assent, r.EventOnly.Outbox} {
				if x.Events == 0 || x.EventsPerSecond <= 0 || x.CommitP50 <= 0 || r.AgentRSS <= 0 {
					t.Fatalf("%+v", r)
				}
			}
		})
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
