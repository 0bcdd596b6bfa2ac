//go:build servers

package joint

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/assent-tx/assent/internal/agent/mysql"
	"github.com/assent-tx/assent/internal/node/lostcommits"
	"github.com/assent-tx/assent/internal/protocol/cleanup"
	"github.com/assent-tx/assent/internal/protocol/joint"
	"github.com/assent-tx/assent/internal/protocol/txnid"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/proxytest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

func startMySQL(t *testing.T, flags ...string) *mysqltest.Server {
	server := mysqltest.Start(t, mysqltest.Options{Binlog: true, Flags: flags})
	if server.MariaDB {
		t.Fatalf("this test needs MySQL: set %s", mysqltest.InstallationVariable)
	}
	return server
}

// xaDatabase is a MySQL database that prepares. Its name is that of its service, and of its agent's account.
type xaDatabase struct {
	*database
	server   *mysqltest.Server
	starting *atomic.Bool // the agent, which then runs XA RECOVER too
}

func (s *system) preparingMySQL(t *testing.T, service string, server *mysqltest.Server) xaDatabase {
	testkit.NoError(t, server.SQL(t.Context(), "", "CREATE DATABASE "+service, "USE "+service, createEntries,
		"CREATE USER "+service, "GRANT ALL ON "+service+".* TO "+service, "GRANT XA_RECOVER_ADMIN ON *.* TO "+service))
	d := xaDatabase{&database{mySQL: true, podPath: proxytest.New(t, server.Address)}, server, new(atomic.Bool)}
	d.agentPath = proxytest.Intercept(t, server.Address, func(ctx context.Context, _ io.Writer) proxytest.Filter {
		return func(toServer bool, chunk []byte) proxytest.Verdict {
			listing := toServer && bytes.HasSuffix(chunk, []byte("XA RECOVER")) // that of the clean-up has further statements
			for listing && ctx.Err() == nil && t.Context().Err() == nil && !s.recovering.Load() && !d.starting.Load() {
				time.Sleep(5 * time.Millisecond)
			}
			return proxytest.Forward
		}
	})
	d.Service, d.DB = service, testkit.Value(sql.Open("mysql", "root@tcp("+d.podPath.Address+")/"+service))(t)
	t.Cleanup(func() { d.DB.Close() })
	s.startXAAgent(t, d)
	d.Database = s.pod.JoinXA(t, service, d.DB)
	return d
}

// startXAAgent turns TLS off, so that agentPath can read the statements.
func (s *system) startXAAgent(t *testing.T, d xaDatabase) {
	d.starting.Store(true)
	defer d.starting.Store(false)
	s.startAgent(t, d.database, d.Service, &mysql.Settings{DSN: d.Service + "@tcp(" + d.agentPath.Address + ")/" + d.Service + "?tls=false"})
}

func TestMySQLPrepares(t *testing.T) {
	t.Parallel()
	s, server := start(t), startMySQL(t)
	s.marksInterval = 100 * time.Millisecond
	x, y := s.preparingMySQL(t, "x", server), s.preparingMySQL(t, "y", server)
	t.Run("the clean-up", func(t *testing.T) {
		a := s.decidingMySQL(t, "cleaning", server)
		t.Run("a mark outlives its branches", func(t *testing.T) { s.marksOutliveBranches(t, a, x.database, y.database) })
		t.Run("a slow mark is kept", func(t *testing.T) { s.slowMark(t, a, x.database) })
		t.Run("a listing covers all clusters, and one database", func(t *testing.T) { s.listsAllClusters(t, y.database, x.database) })
		t.Run("a revoked privilege keeps the marks", func(t *testing.T) { s.revokedPrivilege(t, a, y.database) })
	})
	s.marksInterval = 0
	a, pg := s.decidingMySQL(t, "a", server), s.postgreSQL(t, "pg")
	maria := s.decidingMySQL(t, "maria", mysqltest.Start(t, mysqltest.Options{Default: true}))
	for _, order := range [][]*database{{a, x.database, y.database}, {maria, pg, x.database}} {
		t.Run(order[0].Service+" decides", func(t *testing.T) {
			t.Run("a pod stops at every step", func(t *testing.T) { s.stopsAtEveryLevel(t, order) })
			t.Run("a late XA PREPARE is rolled back", func(t *testing.T) { s.latePrepare(t, order[0], x.database) })
			t.Run("the check replaces a lost response", func(t *testing.T) { s.lostResponse(t, order[0], x.database) })
		})
	}
	t.Run("many branches end", func(t *testing.T) { s.manyBranches(t, a, x.database) })
	t.Run("the guard", func(t *testing.T) { s.xaGuard(t, a, x) })
	t.Run("a renamed copy", func(t *testing.T) { s.renamedCopy(t, a, x) })
	t.Run("the recipe for dumps", func(t *testing.T) { s.dumpRecipe(t, a, x) })
	t.Run("branches that cannot end have a finding", func(t *testing.T) { s.stuckXABranches(t, a, x.database) })
	t.Run("an attached branch does not count as ended", func(t *testing.T) { s.attachedBranch(t, a, x.database) })
	t.Run("a backup delays a branch", func(t *testing.T) { s.duringBackup(t, maria, x.database) })
	t.Run("a read-only server ends no branch", func(t *testing.T) { s.onReadOnlyServer(t, maria, x.database) })
	t.Run("an agent without the privilege", func(t *testing.T) { s.neverPrivileged(t, server) })
	t.Run("the privilege changes under an agent", func(t *testing.T) { s.changingPrivilege(t, server) })
	t.Run("a revoked privilege is registered although sweeps fail", func(t *testing.T) { s.revokedBesideFailingSweeps(t, server) })
	t.Run("a crash of the server splits nothing", func(t *testing.T) { s.serverCrash(t, maria, x) })
}

// A serializable branch has locked every row that its guard has read. Each agent must still run the other's checks.
func TestMySQLAgentsRestartBesideSerializableBranches(t *testing.T) {
	t.Parallel()
	s, server := start(t), startMySQL(t)
	x, y := s.preparingMySQL(t, "x", server), s.preparingMySQL(t, "y", server)
	s.recovering.Store(true) // an agent that stops waits for its calls
	x.stopAgent()
	y.stopAgent()
	s.recovering.Store(false)
	var entries []*entry
	for _, order := range [][]*database{{x.database, y.database}, {y.database, x.database}} {
		e := begin(t, "SERIALIZABLE", order...)
		testkit.NoError(t, e.Exec(t.Context(), e.Branches[0], // as the Java SDK does in a branch that may have written nothing
			fmt.Sprintf("INSERT INTO assent_v1_decision (txn, committed, scope) VALUES ('%s', TRUE, '%s')", e.key, order[1].ScopePrefix())))
		testkit.NoError(t, e.Prepare(t.Context(), e.Branches[0]))
		testkit.NoError(t, e.Decide(t.Context()))
		e.Die()
		entries = append(entries, e)
	}
	for _, d := range []xaDatabase{x, y} {
		s.startXAAgent(t, d)
	}
	s.recoverAll(t, x.database, y.database)
	for _, e := range entries {
		e.want(t, true)
	}
}

func TestMySQLFailoverSplitsNoJointCommit(t *testing.T) {
	t.Parallel()
	s, primary, replica := start(t), startMySQL(t), startMySQL(t, "--relay-log=relay", "--server-id=99")
	s.marksInterval = 100 * time.Millisecond
	run := func(server *mysqltest.Server, statements ...string) string {
		return testkit.Value(server.Query(t.Context(), "", statements...))(t)
	}
	run(primary, "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'",
		"SET GLOBAL rpl_semi_sync_source_timeout = 3600000, GLOBAL rpl_semi_sync_source_enabled = 1")
	_, port, _ := strings.Cut(primary.Address, ":")
	run(replica, "INSTALL PLUGIN rpl_semi_sync_replica SONAME 'semisync_replica.so'",
		"SET GLOBAL rpl_semi_sync_replica_enabled = 1, GLOBAL read_only = 1",
		"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_USER = 'root', SOURCE_PORT = "+port, "START REPLICA")
	a, b := s.postgreSQL(t, "a"), s.preparingMySQL(t, "b", primary).database
	completed(t, a, b).awaitCleanUp(t)
	decided, undecided, ending := abandoned(t, true, a, b), abandoned(t, false, a, b), abandoned(t, true, a, b)

	// The replica never gets the XA COMMIT, so the failover brings that branch back.
	run(replica, "STOP REPLICA IO_THREAD")
	var commit errgroup.Group
	commit.Go(func() error { return ending.Finish(t.Context(), b.Database, true) })
	testkit.Await(t, "XA COMMIT waits for the replica", func() bool {
		return b.count(t, `information_schema.processlist WHERE info LIKE 'XA COMMIT%' AND state LIKE 'waiting for%'`) > 0
	})
	if l := s.list(t, b); l.Complete {
		t.Errorf("the listing has not waited for the replica: %+v", l)
	}
	primary.Kill()
	if commit.Wait() == nil {
		t.Fatal("XA COMMIT has not waited for the replica")
	}
	b.agentPath.Redirect(replica.Address)
	b.podPath.Redirect(replica.Address)
	b.DB.SetMaxIdleConns(0)
	testkit.Await(t, "the replica has applied its relay log", func() bool { return b.prepared(t) == 3 })
	testkit.Eventually(t, func() error {
		if l := s.list(t, b); l.Complete {
			t.Fatalf("a replica has made the listing %+v", l)
		} else if !strings.Contains(l.Error, "503") {
			return fmt.Errorf("the listing is %+v", l)
		}
		return nil
	})

	run(replica, "STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = 0")
	awaitRound(t, a, b)
	s.recoverAll(t, b)
	decided.want(t, true)
	ending.want(t, true)
	undecided.want(t, false)
}

func (s *system) revokedPrivilege(t *testing.T, decider, b *database) {
	e := abandoned(t, true, decider, b)
	b.exec(t, "REVOKE XA_RECOVER_ADMIN ON *.* FROM "+b.Service)
	s.recoverUntil(t, "the clean-up reports the privilege", func() bool {
		return strings.Contains(cleanup.Of(decider.agent.Resource()).Error, "XA_RECOVER_ADMIN")
	})
	s.recoverUntil(t, "the listing for recovery reports it too", func() bool {
		_, err := b.agent.JointBranches(t.Context())
		return strings.Contains(fmt.Sprint(err), "XA_RECOVER_ADMIN")
	})
	b.exec(t, "GRANT XA_RECOVER_ADMIN ON *.* TO "+b.Service)
	s.recoverAll(t, b)
	e.want(t, true)
	e.awaitCleanUp(t)
}

func (s *system) changingPrivilege(t *testing.T, server *mysqltest.Server) {
	testkit.NoError(t, server.SQL(t.Context(), "", "CREATE DATABASE late", "CREATE USER late", "GRANT ALL ON late.* TO late"))
	a, b, db := s.decidingMySQL(t, "removable", server), &database{mySQL: true}, server.Open(t, "late")
	s.sweepInterval = 50 * time.Millisecond
	defer func() { s.sweepInterval = 0 }()
	s.join(t, b, "late", db, &mysql.Settings{DSN: "late@tcp(" + server.Address + ")/late", Operations: noOperations(t)})
	s.recovering.Store(true) // the removal lists the other databases too
	defer s.recovering.Store(false)
	remove := func() (int, string) {
		status, body := testkit.Send(t.Context(), t, http.MethodDelete, s.URL+"/v1/services/"+a.Service, "")
		return status, body
	}

	b.exec(t, "GRANT XA_RECOVER_ADMIN ON *.* TO late")
	s.awaitJointXA(t, b, true)
	s.pod.JoinXA(t, b.Service, db)

	b.exec(t, "REVOKE XA_RECOVER_ADMIN ON *.* FROM late")
	s.awaitJointXA(t, b, false)
	s.awaitFinding(t, b, "joint_branch_stuck", "cannot list the branches", "GRANT XA_RECOVER_ADMIN", joint.DisallowXA)
	if status, body := remove(); !strings.Contains(body, "STILL_NEEDED") || !strings.Contains(body, joint.DisallowXA) {
		t.Fatalf("the removal of a possible decider: %d %s", status, body)
	}

	b.exec(t, joint.DisallowXA)
	_, _, err := s.pod.ProbeXA(t.Context(), b.Service, db)
	wantState(t, err, "AS005", "XA_RECOVER_ADMIN")
	testkit.Await(t, "the finding is gone", func() bool { return s.findings(t, b.Service)["joint_branch_stuck"] == "" })
	if status, body := remove(); status != http.StatusOK {
		t.Errorf("the removal beside a database that allows no branches: %d %s", status, body)
	}
}

// An agent with statements needs the privilege for its sweeps too.
func (s *system) revokedBesideFailingSweeps(t *testing.T, server *mysqltest.Server) {
	s.sweepInterval = 50 * time.Millisecond
	defer func() { s.sweepInterval = 0 }()
	testkit.NoError(t, server.SQL(t.Context(), "", "CREATE DATABASE statements", "CREATE USER statements",
		"GRANT ALL ON statements.* TO statements", "GRANT XA_RECOVER_ADMIN ON *.* TO statements"))
	d := &database{mySQL: true}
	s.join(t, d, "statements", server.Open(t, "statements"),
		&mysql.Settings{DSN: "statements@tcp(" + server.Address + ")/statements", AllowSQL: true})
	s.awaitJointXA(t, d, true)
	d.exec(t, "REVOKE XA_RECOVER_ADMIN ON *.* FROM statements")
	s.awaitJointXA(t, d, false)
	if l := s.list(t, d); !strings.Contains(l.Error, lostcommits.ErrJointDenied.Error()) {
		t.Errorf("the listing would not stop a removal: %+v", l)
	}
}

func (s *system) awaitJointXA(t *testing.T, d *database, want bool) {
	t.Helper()
	testkit.Await(t, fmt.Sprint("the registration has joint_xa = ", want), func() bool {
		return strings.Contains(testkit.Get(t, s.URL+"/v1/services/"+d.Service), `"joint_xa":true`) == want
	})
}

// noOperations returns an operations file with which an agent starts without XA_RECOVER_ADMIN.
func noOperations(t *testing.T) string {
	operations := filepath.Join(t.TempDir(), "operations.yaml")
	testkit.NoError(t, os.WriteFile(operations, []byte("operations: {}"), 0o600))
	return operations
}

// An agent that only decides, or only serves reservations, needs no XA_RECOVER_ADMIN.
func (s *system) neverPrivileged(t *testing.T, server *mysqltest.Server) {
	testkit.NoError(t, server.SQL(t.Context(), "", "CREATE DATABASE plain", "CREATE USER plain", "GRANT ALL ON plain.* TO plain"))
	d, db := &database{mySQL: true}, server.Open(t, "plain")
	s.join(t, d, "plain", db, &mysql.Settings{DSN: "plain@tcp(" + server.Address + ")/plain", Operations: noOperations(t)})
	_, _, err := s.pod.ProbeXA(t.Context(), "plain", db)
	wantState(t, err, "AS005", "XA_RECOVER_ADMIN")
	if branches, err := d.agent.JointBranches(t.Context()); err != nil || len(branches) > 0 {
		t.Errorf("the listing for an operator: %v, %v", branches, err)
	}
	if l := s.list(t, d); l.Complete {
		t.Errorf("the listing for the clean-up is %+v", l)
	}
}

func (s *system) xaGuard(t *testing.T, decider *database, b xaDatabase) {
	const other = "cccccccccccccccccccccccccccccccc"
	for _, c := range []struct{ change, undo, state, text string }{
		{"SET GLOBAL read_only = ON", "SET GLOBAL read_only = OFF", "AS005", "read-only"},
		{"SET GLOBAL sync_binlog = 0", "SET GLOBAL sync_binlog = 1", "AS005", "sync_binlog"},
		{"SET GLOBAL innodb_flush_log_at_trx_commit = 2", "SET GLOBAL innodb_flush_log_at_trx_commit = 1", "AS005", "power failure"},
		{"SET xa_detach_on_prepare = OFF", "SET xa_detach_on_prepare = ON", "AS005", "xa_detach_on_prepare"},
		{"UPDATE assent_cluster SET cluster = '" + other + "'", "UPDATE assent_cluster SET cluster = '" + b.Cluster + "'", "AS010", "another"},
	} {
		err := b.server.SQL(t.Context(), b.Service, c.change, fmt.Sprintf("CALL assent_v1_guard_xa('%s', '%s')", b.Cluster, b.Qualifier))
		testkit.NoError(t, b.server.SQL(t.Context(), b.Service, c.undo))
		wantState(t, err, c.state, c.text)
	}
	wantState(t, b.server.SQL(t.Context(), b.Service, fmt.Sprintf("CALL assent_v1_guard_xa('%s', '%s')", b.Cluster, other)), "AS010", "same database")

	b.exec(t, "CREATE USER app", "GRANT SELECT ON assent_watermark TO app", "GRANT SELECT ON assent_cluster TO app",
		"GRANT INSERT ON assent_v1_decision TO app", "GRANT INSERT ON entry TO app")
	for _, procedure := range []string{"mark", "decide_joint", "probe_joint", "guard_xa", "probe_xa"} {
		b.exec(t, "GRANT EXECUTE ON PROCEDURE assent_v1_"+procedure+" TO app")
	}
	db := testkit.Value(sql.Open("mysql", "app@tcp("+b.server.Address+")/"+b.Service))(t)
	defer db.Close()
	e := completed(t, decider, &database{Database: s.pod.JoinXA(t, b.Service, db)})
	if b.count(t, "entry WHERE id = '"+e.key+"'") != 1 {
		t.Error("an account with the documented privileges has not committed")
	}
}

// shell runs a script in dir, with the clients of the server under test.
func (d xaDatabase) shell(ctx context.Context, dir, script string) error {
	_, port, _ := strings.Cut(d.server.Address, ":")
	client := ` --no-defaults --user root --host 127.0.0.1 --port ` + port + ` `
	const allowSystem = `--loose-system-command --loose-commands ` // which later clients need
	script = strings.NewReplacer("mysqldump ", "mysqldump"+client, "mysql ", "mysql"+client+allowSystem).Replace(script)
	cmd := exec.CommandContext(ctx, "sh", "-ec", script)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "PATH="+filepath.Join(os.Getenv(mysqltest.InstallationVariable), "bin")+":"+os.Getenv("PATH"))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// The copy has the identity of the original, and a second cluster gives it the same service.
func (s *system) renamedCopy(t *testing.T, decider *database, b xaDatabase) {
	b.exec(t, "CREATE DATABASE copied")
	testkit.NoError(t, b.shell(t.Context(), t.TempDir(), "mysqldump --single-transaction --routines "+b.Service+" > dump.sql; mysql copied < dump.sql"))
	db := b.server.Open(t, "copied")
	_, _, err := s.pod.ProbeXA(t.Context(), b.Service, db)
	wantState(t, err, "AS010", "same database")
	misled := &database{Database: b.Database, mySQL: true}
	misled.DB = db
	wrong := begin(t, readCommitted, decider, misled)
	wantState(t, wrong.Prepare(t.Context(), misled.Database), "AS010", "same database")
	wrong.Die()

	e := abandoned(t, true, decider, b.database)
	staging, copied := start(t), &database{mySQL: true}
	testkit.Value(db.ExecContext(t.Context(), "UPDATE assent_cluster SET cluster = ?", staging.pod.Cluster))(t)
	staging.startAgent(t, copied, b.Service, &mysql.Settings{DSN: b.server.DSN("copied")})
	copied.Database = staging.pod.JoinXA(t, b.Service, db)
	if branches, err := copied.agent.JointBranches(t.Context()); err != nil || len(branches) > 0 || copied.Identity != b.Identity {
		t.Errorf("the copy has the identity %s and the branches %v, %v", copied.Identity, branches, err)
	}
	s.recoverAll(t, b.database)
	e.want(t, true)
}

func (s *system) dumpRecipe(t *testing.T, decider *database, b xaDatabase) {
	guide := string(testkit.Value(os.ReadFile("../../../../docs/guides/mysql.md"))(t))
	recipe := strings.NewReplacer("mariadb-dump", "mysqldump", "mariadb", "mysql", "--master-data", "--source-data", "bank", b.Service).
		Replace(regexp.MustCompile(`(?s)mariadb <<'SQL'\nSET SESSION TRANSACTION.*?\nSQL\n`).FindString(guide))
	e, dir := abandoned(t, true, decider, b.database), t.TempDir()
	var dump errgroup.Group
	dump.Go(func() error { return b.shell(t.Context(), dir, recipe) })
	testkit.Await(t, "the dump waits", func() bool {
		return b.count(t, "information_schema.processlist WHERE info LIKE '%assent_watermark%FOR UPDATE'") > 0
	})
	s.recoverAll(t, b.database)
	testkit.NoError(t, dump.Wait())
	if !bytes.Contains(testkit.Value(os.ReadFile(filepath.Join(dir, b.Service+".sql")))(t), []byte(e.key)) {
		t.Error("the dump lacks the row of the branch that was prepared")
	}
}

// The ids come from a clock that is a day ahead.
func (s *system) stuckXABranches(t *testing.T, decider, b *database) {
	foreign, replaced := newEntry(decider, b), newEntry(decider, b)
	foreign.Decider.Cluster, replaced.Decider.Identity = strings.Repeat("c", 32), strings.Repeat("d", 32)
	for i, e := range []*entry{foreign, replaced} {
		e.ID = txnid.Floor(uint64(time.Now().Add(24*time.Hour).UnixMilli()) + uint64(i)).String()
		testkit.NoError(t, e.begin(t, readCommitted).Prepare(t.Context(), b.Database))
	}
	s.recovering.Store(true)
	defer s.recovering.Store(false)
	s.awaitFinding(t, b, "joint_branch_stuck", "holds 2 branches", "Another cluster is named for "+foreign.ID,
		"removed or replaced for "+replaced.ID+" (decided by digest "+replaced.Decider.Digest()+")")
	runbook := string(testkit.Value(os.ReadFile("../../../../docs/reference/runbook.md"))(t))
	query := strings.Replace(regexp.MustCompile(`SELECT LEFT\(SHA2.*`).FindString(runbook), "SERVICE", decider.Service, 1)
	var digest string
	if err := decider.DB.QueryRowContext(t.Context(), query).Scan(&digest); err != nil || digest != decider.Digest() {
		t.Errorf("the runbook's query returns %q, %v, want %s", digest, err, decider.Digest())
	}
	for _, e := range []*entry{foreign, replaced} {
		testkit.NoError(t, e.Finish(t.Context(), b.Database, false)) // which fails if the agent has ended the branch
	}
	testkit.Await(t, "the finding is gone", func() bool { return s.findings(t, b.Service)["joint_branch_stuck"] == "" })
}

// The pod omits the guard. Other sessions then get "unknown XID".
func (s *system) attachedBranch(t *testing.T, decider, b *database) {
	e := newEntry(decider, b)
	xid := e.XID(b.Database).Literal()
	conn := testkit.Value(b.DB.Conn(t.Context()))(t)
	defer conn.Close()
	run := func(statements ...string) {
		for _, statement := range statements {
			testkit.Value(conn.ExecContext(t.Context(), statement))(t)
		}
	}
	run("SET xa_detach_on_prepare = OFF", "XA START "+xid, "INSERT INTO entry VALUES ('"+e.key+"')", "XA END "+xid, "XA PREPARE "+xid)
	s.recoverUntil(t, "the finding names the deciding service", func() bool {
		return strings.Contains(s.findings(t, b.Service)["joint_branch_stuck"], "refuses the decision for "+e.ID+" (decided by "+decider.Service+")")
	})
	run("XA ROLLBACK "+xid, "SET xa_detach_on_prepare = ON")
}

// The agent's XA COMMIT waits for the backup, and is then killed. The branch must stay in the listings.
func (s *system) duringBackup(t *testing.T, decider, b *database) {
	e := abandoned(t, true, decider, b)
	backup := testkit.Value(b.DB.Conn(t.Context()))(t)
	defer backup.Close()
	testkit.Value(backup.ExecContext(t.Context(), "FLUSH TABLES WITH READ LOCK"))(t)
	s.recoverUntil(t, "the branch is reported", func() bool {
		var session int
		const waiting = `SELECT id FROM information_schema.processlist WHERE info LIKE 'XA COMMIT%' AND state LIKE 'Waiting for%lock'`
		if b.DB.QueryRowContext(t.Context(), waiting).Scan(&session) == nil {
			b.exec(t, fmt.Sprint("KILL QUERY ", session))
		}
		return b.causeOf(e.ID) == joint.Unfinished
	})
	if n := b.prepared(t); n != 1 {
		t.Errorf("%d branches are prepared, want 1", n)
	}
	testkit.Value(backup.ExecContext(t.Context(), "UNLOCK TABLES"))(t)
	s.recoverAll(t, b)
	e.want(t, true)
}

// The server itself would allow XA COMMIT.
func (s *system) onReadOnlyServer(t *testing.T, decider, b *database) {
	e := abandoned(t, true, decider, b)
	b.exec(t, "SET GLOBAL read_only = ON")
	err := b.agent.FinishJoint(t.Context(), e.XID(b.Database).Name, "commit")
	if n := b.prepared(t); n != 1 || !strings.Contains(fmt.Sprint(err), "read-only") {
		t.Errorf("%d branches are prepared after %v", n, err)
	}
	b.exec(t, "SET GLOBAL read_only = OFF")
	s.recoverAll(t, b)
	e.want(t, true)
}

// A branch that has written nothing ends like any other, or vanishes in the crash.
func (s *system) serverCrash(t *testing.T, decider *database, b xaDatabase) {
	abandonReader := func() {
		reader := newEntry(decider, b.database).Begin(t, readCommitted, "SELECT count(*) FROM entry")
		testkit.NoError(t, reader.Prepare(t.Context(), b.Database))
		testkit.NoError(t, reader.Decide(t.Context()))
		reader.Die()
	}
	abandonReader()
	s.recoverAll(t, b.database)

	abandonReader()
	done, decided, undecided := completed(t, decider, b.database), abandoned(t, true, decider, b.database), abandoned(t, false, decider, b.database)
	b.server.Kill()
	testkit.NoError(t, b.server.Restart())
	b.DB.SetMaxIdleConns(0)
	s.recoverAll(t, b.database)
	done.want(t, true)
	decided.want(t, true)
	undecided.want(t, false)
	s.awaitFinding(t, b.database, "joint_commits_unverified", "Lost joint commits cannot be listed")
}
