package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/assent-tx/assent/discovery"
	"github.com/assent-tx/assent/internal/agent"
	"github.com/assent-tx/assent/internal/agent/postgres"
	"github.com/assent-tx/assent/internal/demo/ledger"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// demoCmd is `assent demo`.
type demoCmd struct {
	Nodes     int           `default:"3" help:"Number of coordinator nodes: 3 or 5 form a cluster whose leaders are killed; a single node is killed and restarted."`
	Transfers int           `default:"3000" help:"Number of transfers to submit; once kills have begun, transfers continue until the last kill."`
	Clients   int           `default:"32" help:"Number of concurrent clients."`
	Accounts  int           `default:"50" help:"Accounts per ledger; fewer accounts mean more lock contention."`
	Kills     int           `default:"4" help:"Number of times that a node is killed with SIGKILL."`
	Every     time.Duration `default:"1500ms" help:"Time between kills."`
	Dir       string        `help:"Keep all data here instead of a temporary directory; must be empty or not exist." type:"path"`

	Full    bool     `help:"Run a shop on the databases and the broker that are installed, instead of the two ledgers."`
	Broker  string   `placeholder:"NAME" help:"With --full, the broker to use: nats, rabbitmq or kafka (default: the first of these that is installed)."`
	Without []string `placeholder:"NAME" help:"With --full, leave out postgres, mysql, redis, nats, rabbitmq or kafka; repeatable."`
}

const (
	demoBalance = 200
	// demoStallTimeout is how long the demo may run without progress. There is no overall deadline, because the
	// total time depends on the hardware and on --transfers.
	demoStallTimeout = time.Minute
)

// Help is shown by --help.
func (*demoCmd) Help() string {
	return `Runs a complete example with nothing to install: a three-node coordinator (real child
processes that elect a leader) and two ledgers (SQLite files that use the public SDK
over HTTP). Thousands of concurrent transfers move money between the ledgers; some are
refused for lack of funds. Every fourth one pays for a trip: it also books a hotel that
is sometimes full, and emails the guest after the commit. Meanwhile the leader is
repeatedly killed with SIGKILL and restarted, and the other nodes keep working.

At the end, an audit reads the ledgers and the hotel. Every transfer must be on both
ledgers or on neither, as reported to its client, with no money created or lost, nothing
in doubt and no lock left. A paid trip must have one room and one email, and any other
trip none. The exit code is 1 if anything is wrong.

With --full, each transfer is an order in a shop. It debits a wallet in PostgreSQL,
credits an account in MariaDB or MySQL, redeems a coupon in Redis, charges a card over
HTTP, and publishes two events to NATS, RabbitMQ or Kafka. The demo starts its own
temporary instances of the servers that are installed, on loopback, and names those that
are missing. It needs at least one database. Besides the leader, it kills every server
and every agent once, unless --kills is 0. The audit also checks that each customer's
events arrived in commit order. The servers' data is always removed, even with --dir.`
}

// Run runs the demo.
func (d *demoCmd) Run() error {
	if d.Nodes < 1 || d.Nodes > 7 {
		return &exitError{exitUsage, errors.New("--nodes must be 1 to 7")}
	}
	if d.Transfers < 1 || d.Clients < 1 || d.Accounts < 1 || d.Kills < 0 || d.Every <= 0 {
		return &exitError{exitUsage, errors.New("--transfers, --clients and --accounts must be at least 1, and --every must be greater than 0s")}
	}
	if err := d.checkShopFlags(); err != nil {
		return &exitError{exitUsage, err}
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	// A closed standard output, as in `assent demo | head`, must not end the process before it has cleaned up.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	dir := d.Dir
	if dir == "" {
		var err error
		if dir, err = os.MkdirTemp("", "assent-demo-"); err != nil {
			return err
		}
		defer os.RemoveAll(dir)
	} else if left, err := os.ReadDir(dir); err == nil && len(left) > 0 {
		return fmt.Errorf("%s is not empty: specify a new directory with --dir", dir)
	} else if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	run := d.run
	if d.Full {
		run = d.runShop
	}
	err := run(ctx, dir, os.Stdout)
	if err != nil && ctx.Err() != nil {
		return errors.New("the demo was interrupted")
	}
	return err
}

// demoLogger returns a function that prints a line with the time since the logger was created.
func demoLogger(out io.Writer) func(format string, args ...any) {
	start := time.Now()
	return func(format string, args ...any) {
		fmt.Fprintf(out, "%5.1fs  %s\n", time.Since(start).Seconds(), fmt.Sprintf(format, args...))
	}
}

func (d *demoCmd) run(ctx context.Context, dir string, out io.Writer) (err error) {
	load := &ledger.Load{Accounts: d.Accounts, Clients: d.Clients, Transfers: d.Transfers}
	ctx, stop := cancelOnStall(ctx, demoStallTimeout, func() int64 { return load.Committed.Load() + load.Aborted.Load() })
	defer stop()
	defer func() {
		if cause := context.Cause(ctx); err != nil && errors.Is(cause, errStuck) {
			err = fmt.Errorf("%w: %w", cause, err)
		}
	}()
	logf := demoLogger(out)

	names := []string{"bank-a", "bank-b"}
	var ledgers []*ledger.Ledger
	for _, name := range names {
		bank, err := ledger.Open(dir, name, d.Accounts, demoBalance, nil)
		if err != nil {
			return err
		}
		defer bank.Close()
		if err := bank.Serve("127.0.0.1:0"); err != nil {
			return err
		}
		logf("ledger %s: %d accounts with %d each, at %s", name, d.Accounts, demoBalance, bank.URL())
		ledgers = append(ledgers, bank)
	}
	hotel, err := ledger.OpenHotel(dir, "hotel")
	if err != nil {
		return err
	}
	defer hotel.Close()
	if err := hotel.Serve("127.0.0.1:0"); err != nil {
		return err
	}
	hotel.Join(load)
	logf("hotel: books a room with every fourth transfer, and emails the guest after the commit, at %s", hotel.URL())

	nodes, err := d.nodes(dir)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if err := n.Launch(); err != nil {
			return err
		}
		defer n.Kill()
	}
	for i, n := range nodes {
		if err := n.Ready(ctx); err != nil {
			return err
		}
		logf("node n%d: process %d at %s", i+1, n.Pid(), n.URL)
	}
	for i, bank := range ledgers {
		if err := bank.Register(ctx, nodes[0].URL); err != nil {
			return fmt.Errorf("register %s: %w", names[i], err)
		}
	}
	if err := hotel.Register(ctx, nodes[0].URL); err != nil {
		return err
	}

	load.Coordinator, load.Services = nodes[0].URL, [2]string{names[0], names[1]}
	for _, n := range nodes[1:] {
		load.Others = append(load.Others, n.URL)
	}
	var killing atomic.Bool
	load.More = killing.Load
	done := make(chan error, 1)
	go func() { done <- load.Run(ctx, 20*time.Second) }()
	kills, err := d.injectFaults(ctx, nodes, load, &killing, done, logf)
	if err != nil {
		return err
	}
	logf("done: %d committed, %d refused, %d requests retried, %d kills; waiting until nothing is open",
		load.Committed.Load(), load.Aborted.Load(), load.Retried.Load(), kills)
	if n := load.Unknown.Load(); n > 0 {
		logf("%d outcomes expired before their clients received them: for these, the audit only checks that both ledgers agree", n)
	}
	for _, n := range nodes {
		if err := n.Settled(ctx); err != nil {
			return err
		}
	}

	found, err := ledger.Audit(ctx, ledgers, d.Accounts, demoBalance, load.Told())
	if err != nil {
		return err
	}
	trips, tripProblems, err := hotel.Audit(ctx, ledgers[0])
	if err != nil {
		return err
	}
	logf("%d trips: %d paid, %d found the hotel full, %d bookings undone, %d emails",
		trips.All, trips.Paid, trips.Full, trips.Undone, trips.Mails)
	found = append(found, tripProblems...)
	for _, f := range found {
		fmt.Fprintln(out, "WRONG:", f)
	}
	if len(found) > 0 {
		return fmt.Errorf("the audit found %d inconsistencies", len(found))
	}
	if load.Committed.Load() == 0 || load.Aborted.Load() == 0 || kills < d.Kills {
		return fmt.Errorf("the demo was inconclusive: %d committed, %d refused, %d of %d kills; increase --transfers",
			load.Committed.Load(), load.Aborted.Load(), kills, d.Kills)
	}
	logf("audit passed: every transfer is on both ledgers or on neither, as reported to its client;")
	logf("every paid trip has its room and its email, and no email was duplicated or sent in error;")
	logf("money conserved, nothing in doubt, no lock left")
	return nil
}

// errStuck is the cancellation cause when the demo makes no progress.
var errStuck = errors.New("no progress for a minute")

// cancelOnStall returns a context that is canceled with errStuck when count stops changing. It detects a
// stall after at least stallTimeout, and at most twice that.
func cancelOnStall(ctx context.Context, stallTimeout time.Duration, count func() int64) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		tick := time.NewTicker(stallTimeout)
		defer tick.Stop()
		for last := int64(-1); ; {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			now := count()
			if now == last {
				cancel(errStuck)
				return
			}
			last = now
		}
	}()
	return ctx, func() { cancel(nil) }
}

// nodes configures the node processes without starting them.
func (d *demoCmd) nodes(dir string) ([]*serveproc.Process, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	if d.Nodes == 1 {
		alone, err := serveproc.New(self, filepath.Join(dir, "n1"))
		return []*serveproc.Process{alone}, err
	}
	var peers, initialMembers []string
	for i := range d.Nodes {
		peer, err := freeport.Address()
		if err != nil {
			return nil, err
		}
		peers = append(peers, peer)
		initialMembers = append(initialMembers, fmt.Sprintf("n%d=%s", i+1, peer))
	}
	var nodes []*serveproc.Process
	for i, peer := range peers {
		name := fmt.Sprintf("n%d", i+1)
		n, err := serveproc.New(self, filepath.Join(dir, name), "--node", name, "--peer", peer, "--cluster", strings.Join(initialMembers, ","))
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// injectFaults periodically kills and restarts the leader, and returns when the load has finished. It sets
// killing from the first kill to the last, which keeps the load running: otherwise the load might finish
// during a restart.
func (d *demoCmd) injectFaults(
	ctx context.Context, nodes []*serveproc.Process, load *ledger.Load, killing *atomic.Bool, done <-chan error, logf func(string, ...any),
) (kills int, err error) {
	kill := time.NewTicker(d.Every)
	defer kill.Stop()
	progress := time.NewTicker(progressInterval(os.Stdout, 500*time.Millisecond))
	defer progress.Stop()
	for {
		select {
		case err := <-done:
			return kills, err
		case <-ctx.Done():
			return kills, errors.Join(ctx.Err(), <-done)
		case <-progress.C:
			n := load.Committed.Load() + load.Aborted.Load()
			width := int(n * 30 / int64(max(d.Transfers, 1)))
			logf("[%-30s] %d of %d: %d committed, %d refused",
				strings.Repeat("#", min(width, 30)), n, d.Transfers, load.Committed.Load(), load.Aborted.Load())
		case <-kill.C:
			if kills == d.Kills {
				continue
			}
			killing.Store(true)
			if err := d.killLeader(ctx, nodes, logf); err != nil {
				return kills, err
			}
			kills++
			killing.Store(kills < d.Kills)
		}
	}
}

// progressInterval returns the time between progress lines. In a file or a pipe, frequent ones would bury the events.
func progressInterval(out *os.File, onTerminal time.Duration) time.Duration {
	if info, err := out.Stat(); err == nil && info.Mode()&os.ModeCharDevice != 0 {
		return onTerminal
	}
	return 10 * time.Second
}

// killLeader kills the leader, and restarts it once another node, if there is one, has taken over.
func (d *demoCmd) killLeader(ctx context.Context, nodes []*serveproc.Process, logf func(string, ...any)) error {
	at, err := leaderOf(ctx, nodes)
	if err != nil {
		return err
	}
	dead := nodes[at]
	pid, down := dead.Pid(), time.Now()
	dead.Kill()
	logf("KILLED n%d, process %d, the leader (SIGKILL)", at+1, pid)
	if len(nodes) > 1 {
		next, err := leaderOf(ctx, nodes)
		if err != nil {
			return err
		}
		logf("n%d is the leader after %d ms", next+1, time.Since(down).Milliseconds())
	}
	if err := dead.Launch(); err != nil {
		return err
	}
	if err := dead.Ready(ctx); err != nil {
		return fmt.Errorf("restart: %w", err)
	}
	logf("n%d is back as process %d, ready %d ms after the kill", at+1, dead.Pid(), time.Since(down).Milliseconds())
	return nil
}

// leaderOf waits until one of the nodes is the leader, and returns its index.
func leaderOf(ctx context.Context, nodes []*serveproc.Process) (int, error) {
	for {
		for i, n := range nodes {
			if health, err := n.Health(ctx); err == nil && len(health.Shards) > 0 && health.Shards[0].Leading {
				return i, nil
			}
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return 0, fmt.Errorf("no leader: %w", ctx.Err())
		}
	}
}

// ledgerCmd is `assent ledger`: the example participant of the README.
type ledgerCmd struct {
	Name        string `required:"" help:"Name to register as, for example bank-a."`
	Listen      string `default:"127.0.0.1:7081" help:"Address to serve on."`
	Coordinator string `placeholder:"URL" help:"Coordinator to register with; separate several nodes with commas (default: ASSENT_ENDPOINTS, ASSENT_ENDPOINTS_FILE, ASSENT_URL, else http://127.0.0.1:7070)."`
	Dir         string `default:"." type:"path" help:"Directory of the SQLite file NAME.db."`
	DSN         string `name:"dsn" env:"ASSENT_LEDGER_DSN" placeholder:"DSN" help:"PostgreSQL database to store the ledger in, instead of the file. Interactive transactions can then also run concurrently."`
	Accounts    int    `default:"10" help:"Accounts to open, numbered from 1."`
	Balance     int64  `default:"100" help:"Initial balance of each new account."`

	Credentials discovery.Credentials `embed:"" group:"security"`
	agent.Protection
}

// Validate is called by kong.
func (l *ledgerCmd) Validate() error { return l.Check() }

// Help is shown by --help.
func (*ledgerCmd) Help() string {
	return `An example service for trying out Assent: a ledger in a SQLite file that takes
part in transactions through the public SDK. It registers itself, then serves:

  assent ledger --name bank-a --listen 127.0.0.1:7081
  curl 127.0.0.1:7081/accounts/1

Its operations are {"transfer":"any unique text","account":1,"amount":-30}.`
}

// Run serves until it is interrupted.
func (l *ledgerCmd) Run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	open := func() (*ledger.Ledger, error) {
		return ledger.Open(l.Dir, l.Name, l.Accounts, l.Balance, slog.Default())
	}
	if l.DSN != "" {
		dsn, err := postgres.ParseDSN(l.DSN)
		if err != nil {
			return &exitError{exitUsage, err}
		}
		open = func() (*ledger.Ledger, error) {
			return ledger.OpenPostgreSQL(dsn, l.Name, l.Accounts, l.Balance, slog.Default())
		}
	}
	secure, err := l.TLS(slog.Default())
	if err != nil {
		return err
	}
	bank, err := open()
	if err != nil {
		return err
	}
	defer bank.Close()
	if err := bank.ServeProtected(l.Listen, l.Trust(), secure, slog.Default()); err != nil {
		return err
	}
	if err := bank.RegisterAs(ctx, l.Coordinator, l.Credentials); err != nil {
		return err
	}
	fmt.Fprintf(os.Stdout, "ledger %s serves at %s and is registered\n", l.Name, bank.URL())
	<-ctx.Done()
	return nil
}
