package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/bench"
	"github.com/assent-tx/assent/internal/heapfloor"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// benchCmd is `assent bench`.
type benchCmd struct {
	Concurrency  int           `default:"64" help:"Number of concurrent clients; each waits for its response."`
	Branches     int           `default:"2" help:"Participants per transaction."`
	Actions      bool          `help:"Measure sagas: instead of preparing, the participants each run an undoable action, in sequence."`
	Keys         int           `default:"1" help:"Locks that each operation declares; with 0, an operation locks its whole service and an action locks nothing."`
	Payload      int           `default:"64" help:"Payload size of each operation, in bytes."`
	Services     int           `help:"Number of additional, idle services to register."`
	Open         int           `help:"Number of additional transactions to keep open, waiting for a lock."`
	Rounds       int           `default:"5" help:"Number of rounds, alternating between transactions and the floor; medians are reported."`
	Duration     time.Duration `default:"20s" help:"Total time for the transactions of all rounds; the floor takes about as long again."`
	Warmup       time.Duration `default:"2s" help:"Warm-up time before the first round; not measured."`
	Nodes        int           `default:"1" help:"Number of coordinator nodes; clients call the leader of each transaction's home shard."`
	Shards       int           `default:"1" help:"Number of shards."`
	Scaling      bool          `help:"Measure how the cost of a transaction grows with nodes, shards, services and open transactions, in about ten minutes. Ignores the settings above."`
	Contention   bool          `help:"Measure conflicting transactions (hot keys, long readers, lock upgrades) in about two and a half minutes. Of the settings above, --concurrency, --shards, --nodes and --duration (per workload) apply."`
	Tables       string        `placeholder:"TEXT" help:"With --scaling, run only the tables whose name contains this text (scale-out, shards, services, open, 3 nodes); with --contention, only the matching workloads (zipf, hot, reader, once, steps)."`
	NodeCPU      float64       `placeholder:"CORES" help:"With --rate: limit each node to this many cores, such as 0.2. Needs permission to create Linux cgroups below this process's own (v1) or beside it (v2)."`
	Participants string        `enum:"http,postgres,postgres-agents,mysql,redis,kafka,nats,rabbitmq" default:"http" help:"Kind of participants: http (services that respond immediately); postgres (databases with agents in the coordinator's process); postgres-agents, mysql or redis (one process per agent); or kafka, nats or rabbitmq (one broker and its agent)."`
	Inside       bool          `help:"With mysql, redis or a broker: run the agents in the coordinator's process."`
	DSN          []string      `name:"dsn" placeholder:"DSN" help:"Database to transfer money between, once for each participant; or the broker. Replaces the schema assent_bench in PostgreSQL, the databases assent_bench_1, assent_bench_2, ... in MySQL, and the keys with those prefixes in Redis. In a broker it creates and deletes a topic, stream or queue."`
	Rate         []string      `sep:"none" placeholder:"RATE" help:"Submit at this rate without waiting for responses: 200/s, or a multiple of the capacity, such as 3x. Separate several with commas. Each runs one round of --warmup plus --duration."`
	ServiceTime  time.Duration `help:"With --rate: time that the first HTTP participant takes for each call."`
	Workers      int           `placeholder:"N" help:"With --service-time: number of calls that the participant serves at once, while the others queue inside it (default: no limit)."`
	Payments     []string      `placeholder:"FORM" help:"With postgres, postgres-agents or mysql: compare these forms of a payment in alternating rounds: reservations, statements or loop; or, on PostgreSQL, changes and plain. Each takes --duration."`
	Orders       []string      `placeholder:"FORM" help:"With postgres or mysql: compare these forms of an order in alternating rounds: inside, separate, early, first, own, named, bare, saga or plain. Each takes --duration. Replaces the databases assent_bench_FORM_orders, _payments and _stock, on one to three servers."`
	Pause        time.Duration `help:"With --orders: time that each client waits between orders, so that one does not queue behind the background work of the last."`
	Hot          bool          `help:"With --payments: credit one account instead of random ones. With --orders: take the same item. With --rate: lock the same key at the first participant."`
	Delay        time.Duration `help:"With --payments: time to add to each round trip from the coordinator to a separate agent."`
	Refuse       float64       `placeholder:"FRACTION" help:"With --payments: fraction of the debits that are refused for lack of funds, such as 0.5."`
	ReadEvery    time.Duration `help:"With --hot: read the account under a shared lock at this interval."`
	Outbox       string        `placeholder:"DSN" help:"With a broker: the PostgreSQL database for the updated rows and the outbox table. Recreates the schema assent_bench in it."`
	Update       string        `enum:"reservations,statements,sql,local" default:"sql" help:"With a broker: the form of the row update in Assent: a declared operation with reservations or statements, which commits in one phase; sql from the client, which takes two; or local, the client's own transaction with a local commit."`
	PollInterval time.Duration `default:"100ms" help:"With a broker: how long the outbox's relay sleeps after a poll that finds nothing."`
	URL          string        `help:"Use a running coordinator instead of starting one. It must be able to reach this machine's loopback addresses."`
	Dir          string        `type:"path" help:"Data directory, which is created if it is missing; the benchmark measures the disk that it is on (default: a temporary directory)."`
	Output       string        `enum:"text,json" default:"text" help:"Output format: text or json."`

	Credentials discovery.Credentials `embed:""`
}

// Help is shown by --help.
func (*benchCmd) Help() string {
	return `Measures committed transactions on one machine. The clients run in this process,
participants that respond immediately in a second, and the coordinator in a third.
Every append is synced to disk. The command fails unless every transaction took
effect exactly once at each participant. A repeated call is allowed, and is counted.

Rates depend on the machine, so the run also measures a baseline, the floor, in
alternating rounds: the bare HTTP calls that one transaction needs (one from the client
and two per participant, with the same bodies, clients and code), and bare appends
of the same number and size to the same kind of log. ratio_to_floor is the transaction
rate divided by the rate that the slower of the two would allow.

With --actions, each participant gets one call, also in the floor. The audit checks
that every action took effect once and in order, and that none was undone.

docs/reference/performance.md describes the workloads below, and their baselines.
Participants may share a server. On PostgreSQL, each needs a database of its own.

  assent bench --participants mysql --concurrency 16 --dsn mysql://root@db1 --dsn mysql://root@db2
  assent bench --participants nats --concurrency 16 --dsn nats://mq --outbox postgres://app@db/app

With a broker, transactions publish one event on one of 1,000 order keys, with and
without a row update. Throughput is measured at full load, up to the consumer.
The audit checks that the consumer gets every event, in order. The
benchmark connects to brokers without TLS, and to Kafka without SASL.

With --payments, Go clients call declared operations that debit one database and credit
the other, and wait for both commits. The first form is compared with the others; loop
is the hand-written loop. The forms changes and plain only update the two balances: changes
uses declared changes, and plain makes two independent commits from at most 64 clients.
The audit also checks that nothing stays reserved.

  assent bench --participants mysql --dsn mysql://root@db1 --dsn mysql://root@db2 --payments reservations,statements --hot --delay 10ms

With --orders, the last form is the baseline; early is inside with a client that returns early,
and first is inside with a client that reserves before it takes a connection. The form own has three
own branches, which MariaDB does not support, and named names them at the begin; bare prepares
the same writes without a coordinator. With several forms, allow 250 connections on each server.

  assent bench --participants postgres --dsn postgres://postgres@db1 --dsn postgres://postgres@db2 --orders inside,plain

For a --rate such as 3x, --concurrency clients
that wait for their responses first measure the capacity. To see sustained overload,
make --warmup longer than the transactions' timeout (10s by default). The audit
compares the branches that are in effect with the number of commits.

  assent bench --rate 0.5x,1x,3x --service-time 100ms --workers 8 --warmup 20s`
}

// Run runs the benchmark.
func (c *benchCmd) Run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	// Without a heap floor, frequent collections of a tiny heap slow the first round of the baseline, which
	// inflates the reported ratio.
	go heapfloor.Keep(ctx, heapfloor.Node)
	self, err := os.Executable()
	if err != nil {
		return err
	}
	mode, err := c.selectMode()
	if err != nil {
		return &exitError{exitUsage, err}
	}
	for _, check := range []func() error{
		c.checkArrivals, c.checkNodeCPU, c.checkCredentials, c.checkQueue, c.checkPayments, c.checkInside,
	} {
		if err := check(); err != nil {
			return &exitError{exitUsage, err}
		}
	}
	cfg := c.config(self)
	if cfg.Agent == "postgres" && !c.Scaling { // the benchmark parses the DSNs of other servers
		for i := range cfg.DSNs {
			if err := readDSN("--dsn", &cfg.DSNs[i]); err != nil {
				return err
			}
		}
	}
	if c.Dir != "" {
		if err := os.MkdirAll(c.Dir, 0o700); err != nil {
			return fmt.Errorf("--dir: %w", err)
		}
	}
	return mode.run(ctx, cfg)
}

func (c *benchCmd) config(binary string) bench.Config {
	kind := c.Participants
	if kind == "http" || kind == "postgres-agents" {
		kind = "postgres"
	}
	inside := c.Inside || len(c.Orders) > 0 // each form of an order says where its agents run
	return bench.Config{
		Binary: binary, Dir: c.Dir, URL: c.URL, Credentials: c.Credentials, Nodes: c.Nodes, Shards: c.Shards, NodeCPU: c.NodeCPU,
		Concurrency: max(c.Concurrency, 1), Branches: max(c.Branches, 1), Keys: max(c.Keys, 0), Payload: max(c.Payload, 0),
		Services: max(c.Services, 0), Open: max(c.Open, 0), Actions: c.Actions,
		Rounds: max(c.Rounds, 1), Duration: c.Duration, Warmup: c.Warmup,
		DSNs: c.DSN, Agent: kind, Apart: c.Participants == "postgres-agents" || kind != "postgres" && !inside,
	}
}

// print prints a benchmark's report in the selected format, or returns err if it is not nil.
func (c *benchCmd) print(report interface{ Print(w io.Writer) }, err error) error {
	if err != nil {
		return err
	}
	if c.Output == "json" {
		return printJSON(report)
	}
	report.Print(os.Stdout)
	return nil
}

func (c *benchCmd) checkNodeCPU() error {
	applies := len(c.Rate) > 0 && c.URL == ""
	inRange := c.NodeCPU >= serveproc.MinCores && c.NodeCPU <= float64(runtime.NumCPU())
	switch {
	case c.NodeCPU == 0:
		return nil
	case !applies:
		return errors.New("--node-cpu applies only to --rate, with nodes that the benchmark starts: " +
			"omit --node-cpu, or add --rate 3x and omit --url")
	case !inRange:
		return fmt.Errorf("--node-cpu must be a number of cores from %v to %d, such as 0.2", serveproc.MinCores, runtime.NumCPU())
	}
	return nil
}

func (c *benchCmd) checkCredentials() error {
	if c.URL == "" && c.Credentials != (discovery.Credentials{}) {
		return errors.New("--token-file, --cert, --cert-key and --ca are for the coordinator at --url")
	}
	return nil
}

func (c *benchCmd) checkInside() error {
	switch {
	case !c.Inside:
		return nil
	case c.Participants == "http" || c.Participants == "postgres-agents":
		return errors.New("--inside does not apply to --participants " + c.Participants + ": choose postgres, mysql, redis or a broker")
	case c.URL != "":
		return errors.New("--inside needs a coordinator that the benchmark starts: omit --url")
	}
	return nil
}

// checkPayments rejects the flags that need, or do not apply to, a comparison of payments or orders.
func (c *benchCmd) checkPayments() error {
	switch payments := len(c.Payments) > 0; {
	case !payments && c.Hot && len(c.Rate) == 0 && len(c.Orders) == 0:
		return errors.New("--hot needs a workload: add --payments reservations,statements, --orders first,saga or --rate 3x")
	case c.Pause != 0 && len(c.Orders) == 0:
		return errors.New("--pause is for orders: add --orders early,inside")
	case !payments && (c.Delay != 0 || c.Refuse != 0 || c.ReadEvery != 0):
		return errors.New("--delay, --refuse and --read-every are for payments: add --payments reservations,statements")
	}
	return nil
}

// checkQueue rejects the flags that are missing from, or do not apply to, a comparison with an outbox table.
func (c *benchCmd) checkQueue() error {
	switch queue := bench.IsQueue(c.Participants); {
	case !queue && c.Outbox != "":
		return errors.New("--outbox is for a broker: add --participants kafka, nats or rabbitmq")
	case !queue && c.Update != "sql":
		return errors.New("--update is for a broker: add --participants kafka, nats or rabbitmq")
	case !queue:
		return nil
	case len(c.DSN) == 0 || c.Outbox == "":
		return errors.New("--participants " + c.Participants + " needs the broker in --dsn, and a PostgreSQL database in --outbox")
	case c.PollInterval <= 0:
		return errors.New("--poll-interval must be greater than 0")
	}
	return nil
}

func readDSN(flag string, text *string) error {
	dsn, err := postgres.ParseDSN(*text)
	if err != nil {
		return &exitError{exitUsage, fmt.Errorf("%s: %w", flag, err)}
	}
	*text = dsn
	return nil
}

func printJSON(v any) error {
	enc := json.NewEncoder(os.Stdout)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// benchParticipantsCmd is the hidden child process of bench.
type benchParticipantsCmd struct{ bench.ParticipantFiles }

// Run serves until its standard input is closed.
func (c *benchParticipantsCmd) Run() error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go heapfloor.Keep(ctx, heapfloor.Node) // match the GC settings of the clients
	return bench.ServeParticipants(os.Stdout, os.Stdin, c.ParticipantFiles)
}
