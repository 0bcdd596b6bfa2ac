package main

import (
	"fmt"
	"slices"
	"strings"
)

// benchmark is one command, and the rows of the table that it measures.
type benchmark struct {
	name    string
	command command
	parse   func(output string) ([]figure, error) // returns one figure for each row
	rows    []row
}

type row struct {
	workload string
	wait     wait
	metric   metric
	baseline string
}

// wait is what Assent's clients wait for in a workload. The page defines these words.
type wait string

const (
	localCommit wait = "local commit"
	decision    wait = "decision"
	completion  wait = "completion"
	result      wait = "result" // of a query
)

type metric struct{ name, unit string }

var (
	rate       = metric{"rate", perSecond}
	latency    = metric{"latency", millis}
	cpuTime    = metric{"database CPU time", millis}
	allCPUTime = metric{"total CPU time", millis}
	statements = metric{"SQL statements", ""}
	delay      = metric{"delay", millis}
	gap        = metric{"longest gap", millis}
)

const (
	perSecond = "/s"
	millis    = " ms"

	plainCommits = "plain commits"
	outboxSaga   = "outbox saga"

	onePostgres = " --participants postgres --dsn {postgres}"
	oneMySQL    = " --participants mysql --dsn {mysql-8.4}"
	twoPostgres = " --dsn {postgres} --dsn {postgres}"
	twoMariaDB  = " --participants mysql --dsn {mysql} --dsn {mysql}"
)

// section is one table of the page. Its title must differ from the page's other headings, whose anchors it would take.
type section struct {
	title      string
	benchmarks []benchmark
}

// sections is in the order of the page. The page states the rounds and sizes, so change both together.
var sections = []section{
	{"Transactions across services", []benchmark{
		floorBenchmark("two-phase", "Two-phase commit", ""),
		{
			"by-hand", experiment("by-hand --dsn {postgres}"), fromJSON(byHandRate),
			[]row{{"Two-phase commit, waiting for all commits", completion, rate, "hand-written coordinator"}},
		},
		{
			"latency", experiment("by-hand --dsn {postgres} --concurrency 1"), fromJSON(byHandLatency),
			[]row{{"Two-phase commit, 1 client", completion, latency, "hand-written coordinator"}},
		},
		floorBenchmark("sagas", "Sagas", "--actions"),
	}},
	{"Orders with a local commit", []benchmark{
		ordersBenchmark("postgresql-orders", "inside,separate,plain,saga --participants postgres"+twoPostgres,
			append(orderCosts("PostgreSQL orders"),
				comparison{"separate", "plain", row{"PostgreSQL orders, separate agents", completion, rate, plainCommits}})...),
		ordersBenchmark("postgresql-first", "first,inside,plain --concurrency 256 --participants postgres"+twoPostgres,
			comparison{"first", "plain", row{"PostgreSQL orders, reserving first", completion, rate, plainCommits}},
			comparison{"first", "inside", row{"PostgreSQL orders, reserving first", completion, rate, "Assent with Commit"}}),
		ordersBenchmark("postgresql-hot-item", "first,saga --hot --concurrency 256 --participants postgres"+twoPostgres,
			comparison{"first", "saga", row{"PostgreSQL orders, reserving first, hot item", completion, rate, outboxSaga}}),
		ordersBenchmark("postgresql-order-latency",
			"early,inside,plain --concurrency 1 --pause 20ms --duration 6s --warmup 1s --participants postgres"+twoPostgres,
			comparison{"inside", "plain", row{"PostgreSQL orders, 1 client", completion, latency, plainCommits}},
			comparison{"early", "plain", row{"PostgreSQL orders, 1 client, returning early", localCommit, latency, plainCommits}}),
		ordersBenchmark("mariadb-orders", "inside,plain,saga"+twoMariaDB, orderCosts("MariaDB orders")...),
	}},
	{"Orders as own branches", slices.Concat(
		ownBenchmarks("PostgreSQL", "named", onePostgres),
		ownBenchmarks("PostgreSQL", "own", onePostgres),
		ownBenchmarks("MySQL", "named", oneMySQL),
		ownBenchmarks("MySQL", "own", oneMySQL),
	)},
	{"Interactive transactions", []benchmark{tpccBenchmark("tpcc", "PostgreSQL, like TPC-C, 8 clients", "")}},
	{"One-shot requests that return rows", []benchmark{
		tpccBenchmark("tpcc-one-shot", "PostgreSQL, like TPC-C, one-shot, 8 clients", " -one-shot"),
	}},
	{"Payments and events through agents", []benchmark{
		{
			"payments",
			assentBench("--payments changes,plain --concurrency 256 --participants postgres" + twoPostgres),
			fromJSON(paymentsWithCPU),
			rateAndCPU("PostgreSQL declared changes, 256 clients", "plain commits, 64 clients"),
		},
		{
			"hot-account", // its delay is on the link to the agents, so they are separate
			assentBench("--payments reservations,statements --hot --delay 10ms --concurrency 256 --participants postgres-agents" + twoPostgres),
			fromJSON(payments),
			[]row{{"PostgreSQL reservations, hot account, 256 clients", completion, rate, "prepared transactions"}},
		},
		reservationsBenchmark("PostgreSQL", " --participants postgres"+twoPostgres),
		reservationsBenchmark("MariaDB", " --inside"+twoMariaDB),
		floorBenchmark("postgres", "PostgreSQL prepared, 16 clients", "--concurrency 16"+twoPostgres),
		floorBenchmark("mariadb", "MariaDB prepared, 16 clients", "--concurrency 16 --inside"+twoMariaDB),
		floorBenchmark("redis", "Redis, 256 clients", "--concurrency 256 --participants redis --inside --dsn {redis} --dsn {redis}"),
		kafkaBenchmark("kafka", "A write and a Kafka event", "reservations"),
		kafkaBenchmark("kafka-local", "A local commit and a Kafka event", "local --poll-interval 5ms"),
	}},
	{"Beside Narayana", []benchmark{narayanaBenchmark(), narayanaMySQLBenchmark()}},
	{"Beside Restate", []benchmark{restateBenchmark()}},
	{"Optional features", []benchmark{
		{
			"tls", experiment("protection --tls --token --rounds 15"), fromJSON(protection),
			[]row{{"TLS, tokens, signed calls", decision, rate, "without"}},
		},
		{
			"lookups", experiment("lookups --records 500000"), fromJSON(lookups),
			[]row{{"Label lookup, 500,000 records", result, latency, "5,000 records"}},
		},
		{"idempotency", experiment("idempotency"), fromJSON(idempotency), []row{{"Idempotency keys", decision, rate, "without"}}},
		{"batching", experiment("batching"), fromJSON(batching), []row{{"Batching, 256 clients", decision, rate, "without"}}},
	}},
	{"Clusters", []benchmark{
		{
			"failover",
			command{"-test.v -test.run ^TestFailoverGap$ -failover.kills 7", "-failover.kills 1"},
			failover,
			[]row{{"Failover, 1 shard", completion, gap, "no failure"}, {"Failover, 6 shards", completion, gap, "no failure"}},
		},
	}},
}

var benchmarks = func() (all []benchmark) {
	for _, s := range sections {
		all = append(all, s.benchmarks...)
	}
	return all
}()

// comparison is a row that compares two forms of `assent bench --orders`.
type comparison struct {
	form, baselineForm string
	row
}

func ordersBenchmark(name, args string, comparisons ...comparison) benchmark {
	b := benchmark{name: name, command: assentBench("--orders " + args), parse: fromJSON(orders(comparisons))}
	for _, c := range comparisons {
		b.rows = append(b.rows, c.row)
	}
	return b
}

func orderCosts(workload string) []comparison {
	return []comparison{
		{"inside", "plain", row{workload, completion, rate, plainCommits}},
		{"inside", "saga", row{workload, completion, rate, outboxSaga}},
		{"inside", "plain", row{workload, completion, cpuTime, plainCommits}},
		{"inside", "saga", row{workload, completion, cpuTime, outboxSaga}},
	}
}

func ownBenchmarks(title, form, flags string) []benchmark {
	name, workload := strings.ToLower(title)+"-"+form, title+" "+form+" branches"
	flags += " --concurrency 16 --duration 6s --warmup 4s"
	return []benchmark{
		ordersBenchmark(name, form+",bare,plain"+flags,
			comparison{form, "plain", row{workload, completion, rate, plainCommits}},
			comparison{form, "bare", row{workload, completion, rate, "floor"}},
			comparison{form, "plain", row{workload, completion, cpuTime, plainCommits}},
			comparison{form, "plain", row{workload, completion, statements, plainCommits}}),
		ordersBenchmark(name+"-hot", form+",plain --hot"+flags,
			comparison{form, "plain", row{workload + ", hot item", completion, rate, plainCommits}}),
	}
}

func rateAndCPU(workload, baseline string) []row {
	return []row{{workload, completion, rate, baseline}, {workload, completion, cpuTime, baseline}}
}

func reservationsBenchmark(title, flags string) benchmark {
	command := assentBench("--payments reservations,loop" + flags)
	return benchmark{strings.ToLower(title) + "-reservations", command, fromJSON(paymentsWithCPU), rateAndCPU(title+" reservations", "floor")}
}

func tpccBenchmark(name, workload, flags string) benchmark {
	c := command{withServers + "{tpcc} -assent {assent} -dsn {postgres} -rounds 5 -duration 15s -warmup 2s" + flags, shortRounds}
	rows := []row{{workload, completion, rate, "floor"}, {workload, completion, allCPUTime, "floor"}}
	return benchmark{name, c, fromJSON(tpcc), rows}
}

func kafkaBenchmark(name, workload, update string) benchmark {
	c := assentBench("--participants kafka --inside --dsn {kafka} --outbox {postgres} --duration 48s --update " + update)
	rows := []row{{workload, decision, rate, "outbox table"}, {workload, decision, delay, "outbox table"}}
	return benchmark{name, c, fromJSON(broker), rows}
}

func floorBenchmark(name, workload, flags string) benchmark {
	return benchmark{name, assentBench(flags), fromJSON(floor), []row{{workload, decision, rate, "floor"}}}
}

// selectBenchmarks returns the named benchmarks.
func selectBenchmarks(names []string) (selected []benchmark, err error) {
	var known []string
	for _, b := range benchmarks {
		known = append(known, b.name)
	}
	for _, name := range names {
		if name == overloadName { // it has no row in the table
			continue
		}
		i := slices.Index(known, name)
		if i < 0 {
			return nil, fmt.Errorf("unknown benchmark %q: choose from %s, %s", name, strings.Join(known, ", "), overloadName)
		}
		selected = append(selected, benchmarks[i])
	}
	return selected, nil
}

// check rejects figures that cannot be shown in the benchmark's rows.
func (b benchmark) check(figures []figure) error {
	if len(figures) != len(b.rows) || slices.ContainsFunc(figures, func(f figure) bool { return min(f.Assent, f.Baseline) <= 0 }) {
		return fmt.Errorf("got the figures %v, want %d positive ones", figures, len(b.rows))
	}
	return nil
}
