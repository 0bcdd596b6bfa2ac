//go:build integration

package sdks

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/internal/test/support/pgtest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
	"github.com/assent-tx/assent/internal/testbed/freeport"
	"github.com/assent-tx/assent/internal/testbed/localserver"
	"github.com/assent-tx/assent/internal/testbed/serveproc"
)

// patience bounds each wait. It exceeds a transaction's timeout, and allows for a heavily loaded machine.
const patience = 3 * time.Minute

// system is a coordinator of three nodes, and one site for each language.
type system struct {
	cluster   *serveproc.Cluster
	sites     []*site
	processes []process
	agentLogs []string // their files

	// slowStarters names the processes that need much CPU to start. No transfer begins meanwhile.
	slowStarters []string
}

// site is a database, its agent, and a relay.
type site struct {
	name        string
	url         string // of the relay
	participant string // the service that has the operation "apply"
	read        func(context.Context, *testing.T) ledger
	postgres    *pgtest.Cluster // nil on MySQL
}

const (
	createAccount = `CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0))`
	createEntry   = `CREATE TABLE entry (transfer varchar(32), kind varchar(32), amount bigint, PRIMARY KEY (transfer, kind))`
)

// process is a part of the system that can be killed. start returns once it is ready.
type process struct {
	name    string
	start   func(context.Context) error
	kill    func()
	running func() bool
	log     func() string
	signal  func(syscall.Signal) // reaches its child processes too
}

func startSystem(t *testing.T, relayLanguages []string) *system {
	return startSystemWith(t, "3", relayLanguages, func(language string) string {
		if language == "go" {
			self, err := os.Executable()
			testkit.NoError(t, err)
			return self
		}
		runScript(t, language, "relay.sh", nil, "--build")
		return scriptPath(t, language, "relay.sh")
	})
}

// startSystemWith takes the path of each relay's program from buildRelay.
func startSystemWith(t *testing.T, shards string, relayLanguages []string, buildRelay func(language string) string) *system {
	dir := t.TempDir()
	// The audit lists every commit, so the coordinator must retain them all.
	cluster, err := serveproc.NewPlainCluster(binary(t), dir, 3, "--shards", shards, "--retention", "24h", "--transactions-retained", "10000000")
	testkit.NoError(t, err)
	t.Cleanup(cluster.Close)
	s := &system{cluster: cluster}
	t.Cleanup(func() {
		if t.Failed() {
			for _, p := range s.processes {
				log := p.log()
				t.Logf("the log of %s ends:\n%s", p.name, log[max(0, len(log)-4096):])
			}
		}
	})
	for _, n := range cluster.Nodes {
		s.processes = append(s.processes, process{
			"node " + n.Name, func(ctx context.Context) error { return n.Start(ctx) }, n.Kill, n.Running, n.LogText,
			func(signal syscall.Signal) { _ = syscall.Kill(n.Pid(), signal) }, // fails only if it has exited
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	testkit.NoError(t, cluster.Start(ctx))
	for i, language := range relayLanguages {
		s.startSite(t, dir, fmt.Sprint(language, "-", i+1), buildRelay(language))
	}
	return s
}

func (s *system) startSite(t *testing.T, dir, name, relayProgram string) {
	added := s.startPostgres(t, dir, name)
	added.url, added.participant = s.startRelay(t, dir, name, &localserver.Process{
		Command: []string{relayProgram}, Env: []string{"DATABASE_URL=" + added.postgres.DSN("postgres"), "SERVICE=" + name, relayVariable + "=1"},
	}), name
}

// startPostgres adds a site that has no relay yet.
func (s *system) startPostgres(t *testing.T, dir, name string) *site {
	server := pgtest.Start(t)
	s.processes = append(s.processes, process{
		"PostgreSQL of " + name, func(context.Context) error { return server.Restart() }, server.Kill, server.Running, server.Log, server.Signal,
	})
	testkit.NoError(t, server.SQL(t.Context(), "postgres", createAccount, createEntry,
		fmt.Sprintf(`INSERT INTO account SELECT generate_series(0, %d), %d`, accounts-1, initialBalance)))
	s.startAgent(t, dir, name, server.DSN("postgres"), "postgres")
	added := &site{name: name, postgres: server}
	added.read = added.readPostgres
	s.sites = append(s.sites, added)
	return added
}

func (s *system) nodesVariable() string { return "ASSENT_URL=" + strings.Join(s.cluster.URLs(), ",") }

func (s *system) startAgent(t *testing.T, dir, name, dsn, kind string, flags ...string) {
	address, err := freeport.Address()
	testkit.NoError(t, err)
	logFile := filepath.Join(dir, name+"-agent.log")
	s.agentLogs = append(s.agentLogs, logFile)
	s.startProgram(t, "agent of "+name, "http://"+address+"/healthz", &localserver.Process{
		Command: append([]string{binary(t), "agent", kind, "--service", name + "-db", "--listen", address}, flags...),
		Env:     []string{s.nodesVariable(), "ASSENT_AGENT_DSN=" + dsn},
		LogFile: logFile,
	})
}

func (s *system) startRelay(t *testing.T, dir, name string, program *localserver.Process) (url string) {
	address, err := freeport.Address()
	testkit.NoError(t, err)
	_, port, _ := strings.Cut(address, ":")
	program.Env = append(program.Env, s.nodesVariable(), "PORT="+port, "OWN_SERVICE="+name+"-db")
	program.LogFile = filepath.Join(dir, name+"-relay.log")
	s.startProgram(t, "relay "+name, "http://"+address+"/health", program)
	return "http://" + address
}

// startProgram starts a program that is ready when healthURL responds with 200.
func (s *system) startProgram(t *testing.T, name, healthURL string, p *localserver.Process) {
	p.Address, _, _ = strings.Cut(strings.TrimPrefix(healthURL, "http://"), "/")
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 10 * time.Second}
	start := func(ctx context.Context) error {
		return p.Start(ctx, func(context.Context) error {
			resp, err := client.Get(healthURL)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if resp.StatusCode != http.StatusOK {
				return fmt.Errorf("%s: %s", healthURL, resp.Status)
			}
			return nil
		})
	}
	t.Cleanup(p.Kill)
	s.processes = append(s.processes, process{name, start, p.Kill, p.Running, p.Log, p.Signal})
	testkit.NoError(t, start(t.Context()))
}

// wantRunning fails the test if a process has exited by itself. Each must survive the death of any other.
func (s *system) wantRunning(t *testing.T) {
	t.Helper()
	for _, p := range s.processes {
		if !p.running() {
			t.Fatalf("%s exited without being killed", p.name)
		}
	}
}

// snapshot reads the databases and the coordinator's list of commits.
func (s *system) snapshot(t *testing.T, transfers []transfer) *snapshot {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	snap := &snapshot{transfers: transfers, commits: map[string]int{}}
	for _, site := range s.sites {
		snap.ledgers = append(snap.ledgers, site.read(ctx, t))
	}
	client, err := assent.New(assent.Config{Endpoints: s.cluster.URLs()})
	testkit.NoError(t, err)
	defer client.Close()
	for query := (assent.Query{State: "committed", PageSize: 1000}); ; {
		page, err := client.Search(ctx, query)
		testkit.NoError(t, err)
		for _, tx := range page.Transactions {
			snap.commits[tx.Labels["transfer"]]++
		}
		if query.PageToken = page.NextPageToken; query.PageToken == "" {
			return snap
		}
	}
}

func (s *site) connect(t *testing.T) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), s.postgres.DSN("postgres"))
	testkit.NoError(t, err)
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

func (s *site) readPostgres(ctx context.Context, t *testing.T) ledger {
	t.Helper()
	conn := s.connect(t)
	defer conn.Close(ctx) // a test may poll, and would otherwise use up the server's connections
	each := func(query string, row func(), columns ...any) {
		t.Helper()
		rows, err := conn.Query(ctx, query)
		testkit.NoError(t, err)
		_, err = pgx.ForEachRow(rows, columns, func() error { row(); return nil })
		testkit.NoError(t, err)
	}
	l := ledger{name: s.name, balances: map[int]int64{}, entries: map[string][]entry{}}
	var (
		account    int
		amount     int64
		name, kind string
	)
	each(`SELECT gid FROM pg_prepared_xacts`, func() { l.prepared = append(l.prepared, name) }, &name)
	each(`SELECT id, balance FROM account`, func() { l.balances[account] = amount }, &account, &amount)
	each(`SELECT transfer, kind, amount FROM entry`, func() { l.entries[name] = append(l.entries[name], entry{role(kind), amount}) }, &name, &kind, &amount)
	// Background work opens short transactions. Only one that remains open for a second is a leak.
	for try := 0; try < 10 && (try == 0 || l.open > 0); try++ {
		if try > 0 {
			time.Sleep(100 * time.Millisecond)
		}
		testkit.NoError(t, conn.QueryRow(ctx, `SELECT count(*) FROM pg_stat_activity WHERE state LIKE 'idle in transaction%'`).Scan(&l.open))
	}
	return l
}
