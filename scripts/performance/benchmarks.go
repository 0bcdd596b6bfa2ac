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

type row struct{ workload, baseline, unit string }

const (
	perSecond = "/s"
	millis    = " ms"
	count     = ""

	onePostgres = " --participants postgres --dsn {postgres}"
	oneMySQL    = " --participants mysql --dsn {mysql-8.4}"
	twoPostgres = " --dsn {postgres} --dsn {postgres}"
	twoMariaDB  = " --participants mysql --dsn {mysql} --dsn {mysql}"
)

// benchmarks is in the order of the table. The page states the rounds and sizes, so change both together.
var benchmarks = []benchmark{
	ordersBenchmark("PostgreSQL", " --participants postgres"+twoPostgres),
	orderSagaBenchmark("PostgreSQL", " --participants postgres"+twoPostgres),
	reserveFirstBenchmark("PostgreSQL", " --participants postgres"+twoPostgres),
	hotItemBenchmark("PostgreSQL", " --participants postgres"+twoPostgres),
	orderLatencyBenchmark("PostgreSQL", " --participants postgres"+twoPostgres),
	ordersBenchmark("MariaDB", twoMariaDB),
	orderSagaBenchmark("MariaDB", twoMariaDB),
	reserveFirstBenchmark("MariaDB", twoMariaDB),
	hotItemBenchmark("MariaDB", twoMariaDB),
	orderLatencyBenchmark("MariaDB", twoMariaDB),
	{
		"hot-account",
		assentBench("--payments reservations,statements --hot --delay 10ms --concurrency 256 --participants postgres-agents" + twoPostgres),
		fromJSON(payments),
		[]row{{"PostgreSQL reservations, hot account, 256 clients", "prepared transactions", perSecond}},
	},
	{
		"payments",
		assentBench("--payments changes,plain --concurrency 256 --participants postgres-agents" + twoPostgres),
		fromJSON(paymentsWithCPU),
		[]row{
			{"PostgreSQL declared changes, 256 clients", "plain commits, 64 clients", perSecond},
			{"PostgreSQL's CPU time for each such payment", "plain commits, 64 clients", millis},
		},
	},
	reservationsBenchmark("PostgreSQL", " --participants postgres-agents"+twoPostgres),
	reservationsBenchmark("MariaDB", twoMariaDB),
	floorBenchmark("postgres", "PostgreSQL prepared, 16 clients", "--concurrency 16"+twoPostgres),
	floorBenchmark("mariadb", "MariaDB prepared, 16 clients", "--concurrency 16"+twoMariaDB),
	floorBenchmark("redis", "Redis, 256 clients", "--concurrency 256 --participants redis --dsn {redis} --dsn {redis}"),
	brokerBenchmark("Kafka"),
	brokerBenchmark("RabbitMQ"),
	brokerBenchmark("NATS"),
	floorBenchmark("two-phase", "Two-phase commit", ""),
	{
		"by-hand", assentBench("--by-hand {postgres}"), fromJSON(byHandRate),
		[]row{{"Two-phase commit with a durable log", "hand-written coordinator", perSecond}},
	},
	{
		"latency", assentBench("--by-hand {postgres} --concurrency 1"), fromJSON(byHandLatency),
		[]row{{"Commit latency, 1 client", "hand-written coordinator", millis}},
	},
	floorBenchmark("sagas", "Sagas", "--actions"),
	{"tls", assentBench("--tls --token --rounds 15"), fromJSON(protection), []row{{"TLS, tokens, signed calls", "without", perSecond}}},
	{
		"history", assentBench("--history --records 500000"), fromJSON(history),
		[]row{{"History", "without", perSecond}, {"Label lookup, 500,000 records", "5,000 records", millis}},
	},
	{"idempotency", assentBench("--idempotency"), fromJSON(idempotency), []row{{"Idempotency keys", "without", perSecond}}},
	{"batching", assentBench("--batching"), fromJSON(batching), []row{{"Batching, 256 clients", "without", perSecond}}},
	ownBenchmark("PostgreSQL", "bare PREPARE TRANSACTION", onePostgres, false),
	ownBenchmark("PostgreSQL", "bare PREPARE TRANSACTION", onePostgres, true),
	ownBenchmark("MySQL", "bare XA", oneMySQL, false),
	ownBenchmark("MySQL", "bare XA", oneMySQL, true),
	{
		"failover",
		command{"-test.v -test.run ^TestFailoverGap$ -failover.kills 7", "-failover.kills 1"},
		failover,
		[]row{{"Failover gap, 1 shard", "no failure", millis}, {"Failover gap, 6 shards", "no failure", millis}},
	},
	{
		"scale-out", assentBench("--scaling --tables scale-out --node-cpu 0.2"), fromJSON(scaleOut),
		[]row{{"3 shards, 3 nodes, CPU quota", "1 shard", perSecond}, {"6 shards, 6 nodes, CPU quota", "1 shard", perSecond}},
	},
}

func ordersBenchmark(title, flags string) benchmark {
	rows := []row{
		{title + " orders, agents inside", "plain commits", perSecond}, {title + " orders, separate agents", "plain commits", perSecond},
	}
	return benchmark{strings.ToLower(title) + "-orders", assentBench("--orders inside,separate,plain" + flags), fromJSON(orders), rows}
}

func orderSagaBenchmark(title, flags string) benchmark {
	cpu := title + "'s CPU time for each order"
	rows := []row{{title + " orders, against a saga", "outbox saga", perSecond}, {cpu, "outbox saga", millis}, {cpu, "plain commits", millis}}
	return benchmark{strings.ToLower(title) + "-saga", assentBench("--orders inside,plain,saga" + flags), fromJSON(ordersWithCPU), rows}
}

func reserveFirstBenchmark(title, flags string) benchmark {
	workload := title + " orders, reserving first, 256 clients"
	rows := []row{
		{workload, "plain commits", perSecond},
		{title + " orders, reserving first, against Commit", "Commit", perSecond},
		{title + "'s CPU time when reserving first", "plain commits", millis},
	}
	command := assentBench("--orders first,inside,plain --concurrency 256" + flags)
	return benchmark{strings.ToLower(title) + "-first", command, fromJSON(reservingFirst), rows}
}

func hotItemBenchmark(title, flags string) benchmark {
	rows := []row{{title + " orders, reserving first, hot item", "outbox saga", perSecond}}
	command := assentBench("--orders first,saga --hot --concurrency 256" + flags)
	return benchmark{strings.ToLower(title) + "-hot-item", command, fromJSON(orders), rows}
}

func orderLatencyBenchmark(title, flags string) benchmark {
	rows := []row{
		{title + " order latency, 1 client", "plain commits", millis}, {title + " order latency, returning early", "waiting", millis},
	}
	command := assentBench("--orders early,inside,plain --concurrency 1 --pause 20ms --duration 6s --warmup 1s" + flags)
	return benchmark{strings.ToLower(title) + "-order-latency", command, fromJSON(orderLatency), rows}
}

func reservationsBenchmark(title, flags string) benchmark {
	rows := []row{{title + " reservations", "floor", perSecond}, {title + "'s CPU time for each payment", "floor", millis}}
	return benchmark{
		strings.ToLower(title) + "-reservations", assentBench("--payments reservations,loop" + flags), fromJSON(paymentsWithCPU), rows,
	}
}

func floorBenchmark(name, workload, flags string) benchmark {
	return benchmark{name, assentBench(flags), fromJSON(floor), []row{{workload, "floor", perSecond}}}
}

func brokerBenchmark(title string) benchmark {
	name := strings.ToLower(title)
	flags := fmt.Sprintf("--participants %s --dsn {%[1]s} --outbox {postgres} --update reservations --duration 48s", name)
	return benchmark{
		name, assentBench(flags), fromJSON(broker), []row{{title, "outbox table", perSecond}, {title + " delay", "outbox table", millis}},
	}
}

func ownBenchmark(title, bare, flags string, hot bool) benchmark {
	name, workload := strings.ToLower(title)+"-own", title+" own branches"
	if hot {
		name, workload, flags = name+"-hot", workload+", hot item", flags+" --hot"
	}
	rows := []row{
		{workload, "plain commits", perSecond},
		{workload + ", against a floor", bare, perSecond},
		{workload + ": the server's CPU time", "plain commits", millis},
		{workload + ": statements", "plain commits", count},
	}
	command := assentBench("--orders own,bare,plain --concurrency 16 --duration 6s --warmup 1s" + flags)
	return benchmark{name, command, fromJSON(ownBranches), rows}
}

// selectBenchmarks returns the named benchmarks, or all of them if there are no names.
func selectBenchmarks(names []string) (selected []benchmark, err error) {
	if len(names) == 0 {
		return benchmarks, nil
	}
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
