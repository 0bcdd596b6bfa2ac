//go:build servers

package own

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/assent-tx/assent"
	"github.com/assent-tx/assent/assenttest"
	"github.com/assent-tx/assent/internal/test/support/mysqltest"
	"github.com/assent-tx/assent/internal/test/support/testkit"
)

// mysqlSystem has one database. The agent and the application have separate accounts, with the guide's privileges.
type mysqlSystem struct {
	*system
	mysql *mysqltest.Server
	joins bool // the application sets OwnDatabase.MultiStatements
}

func TestMySQLOwnBranches(t *testing.T) { testMySQLOwnBranches(t, false) }

func TestMySQLOwnBranchesWithMultiStatements(t *testing.T) { testMySQLOwnBranches(t, true) }

func testMySQLOwnBranches(t *testing.T, joins bool) {
	s := &mysqlSystem{
		&system{Coordinator: assenttest.Start(t)},
		mysqltest.Start(t, mysqltest.Options{Binlog: true, Flags: []string{"--innodb-rollback-on-timeout"}}),
		joins,
	}
	testkit.NoError(t, s.mysql.SQL(t.Context(), "", `CREATE DATABASE shop`, `CREATE TABLE shop.orders (id varchar(64) PRIMARY KEY)`, `CREATE USER agent, app`,
		`GRANT SELECT, INSERT, UPDATE, DELETE, EXECUTE ON shop.* TO agent`,
		`GRANT EXECUTE, SELECT ON shop.* TO app`, `GRANT INSERT, DROP ON shop.orders TO app`,
		`GRANT CREATE ON shop.* TO agent`, `GRANT XA_RECOVER_ADMIN ON *.* TO agent`))
	s.shop = s.open(t, func(c net.Conn) net.Conn { return c })
	testkit.NoError(t, s.shop.Check(t.Context()))
	dsn := "mysql://agent@" + s.mysql.Address + "/shop"
	stop := s.startAgent(t, s.shop, dsn)
	wantError(t, s.firstResponse(t, s.shop), "CANNOT_OWN")
	stop()
	s.query(t, `GRANT CREATE ROUTINE ON shop.* TO agent`)
	s.query(t, `GRANT INSERT ON shop.assent_outcome TO app`)
	s.StartAgent(s.shop.Service, "agent@tcp("+s.mysql.Address+")/shop")
	s.awaitAgent(t, s.shop)

	for name, test := range map[string]func(*testing.T){
		"session": s.session, "failures": s.failedWork, "misconfiguration": s.misconfiguration, "late client": s.lateClient,
		"rollback of an open branch": s.rollbackWhileOpen, "hung client": s.hungClient, "lost response to XA PREPARE": s.lostXAPrepare,
		"canceled statement": s.canceledStatement, "abort with a full pool": s.abortWithFullPool, "round trips": s.roundTrips,
		"late locks": s.lateLocks, "writes of joins": s.writesOfJoins,
		"pools": s.mysqlPools, "missing procedure": s.missingProcedure, "swallowed rejections": s.swallowedRejections,
	} {
		t.Run(name, test)
	}
}

// open returns a pool of one connection, so that each test inherits the session of the previous one.
func (s *mysqlSystem) open(t *testing.T, wrap func(net.Conn) net.Conn) assent.OwnDatabase {
	config := mysql.NewConfig()
	config.User, config.Net, config.Addr, config.DBName = "app", "tcp", s.mysql.Address, "shop"
	config.MultiStatements = s.joins
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
		return wrap(conn), err
	}
	connector, err := mysql.NewConnector(config)
	testkit.NoError(t, err)
	db := sql.OpenDB(assent.Connector(connector))
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { db.Close() })
	return assent.OwnDatabase{Service: "shop-db", DB: db, MySQL: true, MultiStatements: s.joins, Isolation: sql.LevelReadCommitted}
}

func (s *mysqlSystem) query(t *testing.T, statements ...string) string {
	t.Helper()
	rows, err := s.mysql.Query(t.Context(), "shop", statements...)
	testkit.NoError(t, err)
	return strings.TrimSpace(rows)
}

func (s *mysqlSystem) own(t *testing.T, d assent.OwnDatabase, f work) (string, error) {
	return s.run(t, func(ctx context.Context, tx *assent.Tx) error { return tx.Own(ctx, d, f) })
}

// wantOrders waits for a transaction to end, and counts the orders with a prefix.
func (s *mysqlSystem) wantOrders(t *testing.T, id, prefix string, want int) {
	t.Helper()
	poller.Await(t, "the transaction has ended", func() bool {
		tx, err := s.Client.Get(t.Context(), id)
		testkit.NoError(t, err)
		return tx.State == "committed" || tx.State == "aborted"
	})
	if got := s.query(t, `SELECT count(*) FROM orders WHERE id LIKE '`+prefix+`%'`); got != fmt.Sprint(want) {
		t.Errorf("orders %q = %s, want %d", prefix, got, want)
	}
	if got := s.query(t, `XA RECOVER`); strings.Contains(got, strings.ReplaceAll(id, "-", "")) {
		t.Errorf("still prepared: %s", got)
	}
}

// A commit and a rollback both return the same connection to the pool, with its own settings.
func (s *mysqlSystem) session(t *testing.T) {
	describe := func() (text string) {
		testkit.NoError(t, s.shop.DB.QueryRow(`SELECT concat_ws(' ', connection_id(), @@wait_timeout, @@lock_wait_timeout, @@innodb_lock_wait_timeout)`).Scan(&text))
		return text
	}
	before := describe()
	id, err := s.own(t, s.shop, func(ctx context.Context, local *sql.Tx) error {
		s.query(t, insertOrder("session 1"))
		testkit.NoError(t, local.QueryRow(`SELECT 1 FROM orders WHERE id = 'session 1'`).Scan(new(int))) // READ COMMITTED
		return statements(insertOrder("session 2"))(ctx, local)
	})
	testkit.NoError(t, err)
	s.wantOrders(t, id, "session", 2)
	id, err = s.own(t, s.shop, statements(insertOrder("session 3"), insertOrder("session 3")))
	wantError(t, err, "Duplicate entry")
	s.wantOrders(t, id, "session", 2)
	if after := describe(); after != before {
		t.Errorf("session = %q, want %q", after, before)
	}
	if homes := s.query(t, `SELECT count(DISTINCT home >> 20) FROM assent_outcome WHERE txn NOT LIKE '00000000-%'`); homes != "1" { // without the row of StartAgent
		t.Errorf("the rows of the agent and the application have %s scopes, want 1", homes)
	}
}

// ignoreConflict makes the server roll back the branch after a lock timeout or a deadlock, and continues to write.
func (s *mysqlSystem) ignoreConflict(t *testing.T, deadlock bool) work {
	return func(ctx context.Context, local *sql.Tx) error {
		other, err := s.mysql.Open(t, "shop").Begin()
		testkit.NoError(t, err)
		defer func() { testkit.NoError(t, other.Rollback()) }()
		for i := range 20 { // the smaller transaction is the victim
			testkit.NoError(t, statements(insertOrder(fmt.Sprint("held ", i)))(ctx, other))
		}
		if deadlock {
			done := make(chan error, 1)
			go func() { done <- statements(insertOrder("failed"))(ctx, other) }()
			wantError(t, statements(insertOrder("held 0"))(ctx, local), "Deadlock")
			testkit.NoError(t, <-done)
		} else {
			wantError(t, statements(`SET innodb_lock_wait_timeout = 1`, insertOrder("held 0"))(ctx, local), "Lock wait timeout")
		}
		_, _ = local.Exec(insertOrder("failed later"))
		return nil
	}
}

func (s *mysqlSystem) failedWork(t *testing.T) {
	for _, c := range []struct {
		cause string
		then  work
	}{
		{"must not call Commit", func(_ context.Context, local *sql.Tx) error { _ = local.Commit(); return nil }},
		{"must not call Commit", func(_ context.Context, local *sql.Tx) error { _ = local.Rollback(); return nil }},
		{"XAER_RMFAIL", statements("COMMIT")},
		{"XAER_RMFAIL", statements("TRUNCATE orders")},
		{"ignored an SQL error", s.ignoreConflict(t, true)},
		{"ignored an SQL error", s.ignoreConflict(t, false)},
	} {
		id, err := s.run(t, func(ctx context.Context, tx *assent.Tx) error {
			wantError(t, tx.Own(ctx, s.shop, func(ctx context.Context, local *sql.Tx) error {
				testkit.NoError(t, statements(insertOrder("failed"))(ctx, local))
				return c.then(ctx, local)
			}), c.cause)
			return nil
		})
		wantError(t, err, "did not prepare its own branch")
		s.wantOrders(t, id, "failed", 0)
		_, err = s.shop.DB.Exec("COMMIT") // fails inside an XA transaction
		testkit.NoError(t, err)
	}
}

func (s *mysqlSystem) misconfiguration(t *testing.T) {
	rejects := func(d assent.OwnDatabase, cause string, undo ...string) {
		t.Helper()
		id, err := s.own(t, d, func(context.Context, *sql.Tx) error { return errors.New("the work was run") })
		s.query(t, undo...)
		wantError(t, err, cause)
		s.wantOrders(t, id, "never", 0) // the next change may stop the agent
	}
	on := func(database string) assent.OwnDatabase {
		return assent.OwnDatabase{Service: "shop-db", DB: s.mysql.Open(t, database), MySQL: true, Isolation: sql.LevelReadCommitted}
	}
	asPostgres := assent.OwnDatabase{Service: "shop-db", DB: s.shop.DB}
	wantError(t, asPostgres.Check(t.Context()), "OwnDatabase.MySQL is false")
	rejects(asPostgres, `service "shop-db" is a MySQL database`)
	if !s.joins {
		joining := s.shop
		joining.MultiStatements = true
		wantError(t, joining.Check(t.Context()), "multiStatements=true")
		rejects(joining, "multiStatements=true")
	}
	unnamed := s.shop
	unnamed.Isolation = sql.LevelDefault
	wantError(t, unnamed.Check(t.Context()), "name an isolation level")
	rejects(unnamed, "default, REPEATABLE READ: set OwnDatabase.Isolation")
	rejects(on("shop?xa_detach_on_prepare=0"), "set xa_detach_on_prepare to ON")
	rejects(on(s.mysql.Database(t)), "check that the agent uses this database")
	rejects(assent.OwnDatabase{Service: "shop-db", DB: s.shop.DB, MySQL: true, Isolation: sql.LevelSerializable}, "must be READ COMMITTED")

	const (
		prefix   = `UPDATE assent_watermark SET forgotten = concat('f', forgotten) WHERE shards = `
		unprefix = `UPDATE assent_watermark SET forgotten = substring(forgotten, 2) WHERE shards = `
		reverse  = `UPDATE assent_cluster SET cluster = reverse(cluster)`
	)
	for _, c := range []struct{ change, undo, cause string }{
		{prefix + "-3", unprefix + "-3", "not the database of the service"}, // another identity
		{prefix + "-8", unprefix + "-8", "not the database of the service"}, // a copy under another name
		{prefix + "-2", unprefix + "-2", "previous incarnation"},
		{reverse, reverse, "another coordinator cluster"},
		{`SET GLOBAL sync_binlog = 0`, `SET GLOBAL sync_binlog = 1`, "power failure"},
		{`SET GLOBAL read_only = 1`, `SET GLOBAL read_only = 0`, "connect to the primary"},
		{`RENAME TABLE assent_cluster TO gone`, `RENAME TABLE gone TO assent_cluster`, "TABLES_MISSING"},
	} {
		s.query(t, c.change)
		rejects(s.shop, c.cause, c.undo)
	}
}

// hookedConn calls hook instead of sending a request that contains text.
type hookedConn struct {
	net.Conn
	text string
	hook func(request []byte) (int, error)
}

func (c hookedConn) Write(b []byte) (int, error) {
	if bytes.Contains(b, []byte(c.text)) {
		return c.hook(b)
	}
	return c.Conn.Write(b)
}

func (s *mysqlSystem) roundTrips(t *testing.T) {
	requests := 0
	shop := s.open(t, func(conn net.Conn) net.Conn {
		return hookedConn{conn, "", func(request []byte) (int, error) {
			if !bytes.Contains(request, []byte("information_schema.routines")) { // that search runs at most once a second
				requests++
			}
			return conn.Write(request)
		}}
	})
	testkit.NoError(t, shop.Check(t.Context()))
	requests = 0
	id, err := s.own(t, shop, statements(insertOrder("counted")))
	testkit.NoError(t, err)
	want := 2 + 3 + 1 + 3 + 1 // BEGIN and the procedure, script.enter, the work, script.prepare, ROLLBACK
	if s.joins {
		want = 2 + 1 + 1 + 2 + 1
	}
	if requests != want {
		t.Errorf("got %d requests, want %d", requests, want)
	}
	s.wantOrders(t, id, "counted", 1)

	s.Service("counted")
	requests = 0
	_, err = s.run(t, func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(ctx, shop, func(ctx context.Context, local *sql.Tx) error {
			work := statements(`DO 0`)
			return errors.Join(tx.Defer(ctx, "counted", 1), tx.Defer(ctx, "counted", 2), work(ctx, local),
				tx.Lock(ctx, assent.Shared("k").Of("counted")), work(ctx, local), tx.Defer(ctx, "counted", 3))
		})
	})
	testkit.NoError(t, err)
	if want += 1 + 1 + 1; requests != want { // a second statement, one count for the first two steps, and its check
		t.Errorf("with steps: got %d requests, want %d", requests, want)
	}
}

func (s *mysqlSystem) lateLocks(t *testing.T) {
	unnamed := assent.OwnDatabase{Service: "shop-db", DB: s.mysql.Open(t, "shop?transaction_isolation=%27READ-COMMITTED%27"), MySQL: true}
	testkit.NoError(t, unnamed.Check(t.Context()))
	snapshot := s.shop
	snapshot.Isolation = sql.LevelRepeatableRead
	for shop, isLate := range map[assent.OwnDatabase]bool{unnamed: false, s.shop: false, snapshot: true} {
		wantLateLock(t, isLate, s.Client.Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
			return tx.Own(ctx, shop, locking(tx, assent.Shared("b").Of("shop-db")), assent.Exclusive("a"))
		}))
	}
}

// A client that stalls before XA START is stopped by the tombstone, and by the watermark once that is deleted.
func (s *mysqlSystem) lateClient(t *testing.T) {
	for _, forgotten := range []bool{false, true} {
		_, err := s.run(t, func(ctx context.Context, tx *assent.Tx) error {
			shop := s.open(t, func(conn net.Conn) net.Conn {
				return hookedConn{conn, "XA START", func(request []byte) (int, error) {
					_, err := s.Client.Rollback(ctx, tx.ID())
					testkit.NoError(t, err)
					s.wantOrders(t, tx.ID(), "late", 0)
					if tombstone := ` FROM assent_outcome WHERE txn = '` + tx.ID() + `'`; forgotten {
						for shards := 1; shards <= 16; shards++ { // whichever count the coordinator has
							s.query(t, fmt.Sprintf(`REPLACE INTO assent_watermark SELECT %d, home, concat(txn, '0')`, shards)+tombstone)
						}
						s.query(t, `DELETE`+tombstone)
					}
					return conn.Write(request)
				}}
			})
			shop.Isolation = sql.LevelRepeatableRead
			return tx.Own(ctx, shop, func(context.Context, *sql.Tx) error { return errors.New("the work was run") })
		})
		wantError(t, err, assent.ReasonClientRollback)
	}
}

// The agent neither waits for the application's row nor kills its session, and ends what that prepares later.
func (s *mysqlSystem) rollbackWhileOpen(t *testing.T) {
	id, err := s.run(t, func(ctx context.Context, tx *assent.Tx) error {
		testkit.NoError(t, tx.Own(ctx, s.shop, func(ctx context.Context, local *sql.Tx) error {
			const waits = `SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_waits'`
			before := s.query(t, waits)
			_, err := s.Client.Rollback(ctx, tx.ID())
			testkit.NoError(t, err)
			poller.Await(t, "the agent reports the open transaction", func() bool {
				return strings.Contains(testkit.Get(t, s.URL+"/v1/transactions/"+tx.ID()), "still open")
			})
			if after := s.query(t, waits); after != before {
				t.Errorf("lock waits = %s, want %s", after, before)
			}
			return statements(insertOrder("open"))(ctx, local)
		}))
		return nil
	})
	wantError(t, err, assent.ReasonClientRollback)
	s.wantOrders(t, id, "open", 0)
}

func (s *mysqlSystem) hungClient(t *testing.T) {
	err := s.unaware(t).Run(t.Context(), func(ctx context.Context, tx *assent.Tx) error {
		return tx.Own(context.WithoutCancel(ctx), s.shop, func(ctx context.Context, local *sql.Tx) error {
			testkit.NoError(t, statements(insertOrder("hung"))(ctx, local))
			s.wantOrders(t, tx.ID(), "hung", 0) // the server has to end the session first
			return nil
		})
	}, assent.WithTimeout(5*time.Second), assent.WithTries(1))
	if err == nil || strings.Contains(err.Error(), "may have been prepared") {
		t.Fatalf("got %v, want an error that reports the work as lost", err)
	}
}

// The transaction ends although the row that its canceled statement waited for stays locked.
func (s *mysqlSystem) canceledStatement(t *testing.T) {
	other, err := s.mysql.Open(t, "shop").BeginTx(t.Context(), nil)
	testkit.NoError(t, err)
	testkit.NoError(t, statements(insertOrder("canceled"))(t.Context(), other))
	id, err := s.own(t, s.shop, func(ctx context.Context, local *sql.Tx) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		done := make(chan error, 1)
		go func() { done <- statements(`SET innodb_lock_wait_timeout = 3600`, insertOrder("canceled"))(ctx, local) }()
		poller.Await(t, "the statement runs", func() bool {
			return s.query(t, `SELECT count(*) FROM information_schema.processlist WHERE user = 'app' AND info LIKE '%canceled%'`) == "1"
		})
		cancel()
		return <-done
	})
	wantError(t, err, "context canceled")
	s.wantOrders(t, id, "canceled", 0)
}

// Another user takes the pool's only connection, and keeps it until Run has returned.
func (s *mysqlSystem) abortWithFullPool(t *testing.T) {
	const slow = `SELECT BENCHMARK(1000000000000, SHA2('a', 256))` // unlike SLEEP, it does not notice a closed socket
	taken := make(chan *sql.Conn, 1)
	id := s.abortWhen(t, s.shop, func(ctx context.Context, local *sql.Tx) error {
		go func() {
			conn, _ := s.shop.DB.Conn(t.Context())
			taken <- conn
		}()
		return statements(insertOrder("full"), slow)(ctx, local)
	}, func() bool {
		return s.query(t, `SELECT count(*) FROM information_schema.processlist WHERE user = 'app' AND info LIKE '%BENCHMARK%'`) == "1"
	})
	other := <-taken
	testkit.NoError(t, other.PingContext(t.Context()))
	testkit.NoError(t, other.Close())
	s.wantOrders(t, id, "full", 0)
}

// Work that was reported as failed must not commit, although it is prepared.
func (s *mysqlSystem) lostXAPrepare(t *testing.T) {
	shop := s.open(t, func(conn net.Conn) net.Conn {
		return hookedConn{conn, "XA PREPARE", func(request []byte) (int, error) {
			n, err := conn.Write(request)
			testkit.NoError(t, err)
			_, err = conn.Read(make([]byte, 64))
			return n, errors.Join(err, conn.Close())
		}}
	})
	id, err := s.run(t, func(ctx context.Context, tx *assent.Tx) error {
		wantError(t, tx.Own(ctx, shop, statements(insertOrder("lost"))), "may have been prepared")
		return nil
	})
	if err == nil {
		t.Fatal("the transaction committed")
	}
	s.wantOrders(t, id, "lost", 0)
}
