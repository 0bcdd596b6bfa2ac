package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static io.github.assenttx.integration.FaultyPool.DISCONNECT;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.alibaba.druid.pool.DruidDataSource;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.JtaManager;
import io.github.assenttx.JtaManager.Outcome;
import io.github.assenttx.JtaManager.ProbeResult;
import io.github.assenttx.Lock;
import io.github.assenttx.Operation;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.TxOptions;
import io.github.assenttx.test.TestCoordinator;
import jakarta.transaction.HeuristicMixedException;
import jakarta.transaction.RollbackException;
import jakarta.transaction.Status;
import jakarta.transaction.Synchronization;
import jakarta.transaction.SystemException;
import java.io.IOException;
import java.io.StringReader;
import java.lang.reflect.Proxy;
import java.net.URI;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import javax.transaction.xa.XAResource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.postgresql.core.BaseConnection;

/** Tests the JTA manager on plain JDBC. The server of orders cannot prepare, which the database that always decides does not need. */
@Timeout(300)
class JtaTest {
  private static final String ORDERS = "orders";
  private static final String LEDGER = "ledger";
  private static final String AUDIT = "audit";
  private static final String MARIA = "maria";
  private static final String DECIDE = "decide_joint";
  private static final String PREPARE = "PREPARE TRANSACTION";
  private static final String SCHEMA = """
      CREATE TABLE item (id int PRIMARY KEY, note text NOT NULL DEFAULT '');
      CREATE TABLE total AS SELECT 0 AS n;
      CREATE FUNCTION add_item(id int) RETURNS int LANGUAGE sql AS 'INSERT INTO item VALUES (id) RETURNING id';
      CREATE FUNCTION react() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.note = 'refuse' THEN RAISE 'refused by the trigger'; END IF;
        IF NEW.note = 'chatty' THEN RAISE NOTICE 'a notice'; RAISE WARNING 'a warning'; END IF;
        RETURN NULL;
      END $$;
      """;
  /** The audit database lacks these, so it has no deferrable constraint. */
  private static final String DEFERRED = """
      CREATE CONSTRAINT TRIGGER react AFTER INSERT ON item INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION react();
      CREATE TABLE part (item int REFERENCES item INITIALLY DEFERRED)""";
  private static final AtomicInteger IDS = new AtomicInteger();
  private static final List<String> REQUESTS = new CopyOnWriteArrayList<>();

  private static JtaServers fixture;
  private static Map<String, FaultyPool> pools;
  private static Assent assent;
  private static volatile boolean clusterIsDown;

  private final int id = IDS.incrementAndGet();
  private final List<JtaManager> managers = new ArrayList<>();
  private final List<HikariDataSource> otherPools = new ArrayList<>();
  private JtaManager jta;

  private interface Work {
    void run() throws Exception;
  }

  @BeforeAll
  static void start() throws Exception {
    fixture = new JtaServers();
    pools = Map.of(ORDERS, new FaultyPool(fixture.add(ORDERS, "ASSENT_TEST_UNPREPARED_DSN", SCHEMA + DEFERRED)),
        LEDGER, new FaultyPool(fixture.add(LEDGER, SCHEMA + DEFERRED)), AUDIT, new FaultyPool(fixture.add(AUDIT, SCHEMA)),
        MARIA, new FaultyPool(fixture.add(MARIA, "ASSENT_TEST_MARIADB_DSN", "CREATE TABLE item (id int PRIMARY KEY, note text)")));
    InterruptingClient http = new InterruptingClient();
    http.observer = request -> {
      REQUESTS.add(request.uri().getPath());
      if (clusterIsDown) {
        throw new IllegalStateException("the cluster is down");
      }
    };
    assent = http.install(fixture.servers.coordinator.client()).build();
  }

  @AfterAll
  static void stop() throws Exception {
    pools.values().forEach(FaultyPool::close);
    fixture.close();
  }

  @BeforeEach
  void build() throws Exception {
    use(ORDERS, LEDGER, AUDIT);
  }

  @AfterEach
  void nothingIsLeft() throws Exception {
    clusterIsDown = false;
    managers.forEach(JtaManager::close);
    pools.values().forEach(pool -> pool.setTargetDataSource(pool.pool));
    otherPools.forEach(HikariDataSource::close);
    assertEquals(Status.STATUS_NO_TRANSACTION, jta.getStatus());
    for (FaultyPool pool : pools.values()) {
      assertTrue(pool.isSpent(), "a fault has not happened");
      Await.equal(0, () -> pool.pool.getHikariPoolMXBean() == null ? 0 : pool.pool.getHikariPoolMXBean().getActiveConnections());
    }
    assertEquals(List.of(), JtaServers.prepared(pools.get(LEDGER).database));
    assertEquals(List.of(), JtaServers.prepared(pools.get(AUDIT).database));
  }

  private JtaManager manager(String... services) {
    JtaManager.Builder builder = JtaManager.builder(() -> assent);
    List.of(services).forEach(service -> builder.database(service, pools.get(service)));
    managers.add(builder.build());
    return managers.getLast();
  }

  private void use(String... services) throws Exception {
    managers.forEach(JtaManager::close);
    jta = manager(services);
    Await.equal(List.of(), () -> jta.probe().values().stream().filter(result -> result.problem() != null).toList());
    pools.values().forEach(pool -> pool.statements.clear());
    REQUESTS.clear();
  }

  /** Gives a service a pool of one session until the test ends. {@code options} are appended to the driver's URL. */
  private void useOneSession(String service, String options) {
    HikariDataSource pool = pools.get(service).database.pool(1);
    pool.setJdbcUrl(pool.getJdbcUrl() + options);
    otherPools.add(pool);
    pools.get(service).setTargetDataSource(pool);
  }

  private String query(String service, String sql) throws SQLException {
    try (Connection connection = jta.dataSource(service).getConnection(); ResultSet row = connection.createStatement().executeQuery(sql)) {
      assertTrue(row.next());
      return row.getString(1);
    }
  }

  private static FutureTask<Boolean> onAnotherThread(Work work) {
    FutureTask<Boolean> task = new FutureTask<>(() -> {
      work.run();
      return true;
    });
    Thread.startVirtualThread(task);
    return task;
  }

  private void beforeCompletion(Work work) {
    jta.registerInterposedSynchronization(new Synchronization() {
      @Override
      public void beforeCompletion() {
        try {
          work.run();
        } catch (Exception e) {
          throw Undeclared.raise(e);
        }
      }

      @Override
      public void afterCompletion(int status) {}
    });
  }

  private void sql(String service, String sql) throws SQLException {
    try (Connection connection = jta.dataSource(service).getConnection()) {
      Postgres.update(connection, sql);
    }
  }

  private void insert(String... services) throws SQLException {
    for (String service : services) {
      sql(service, "INSERT INTO item VALUES (" + id + ", '')");
    }
  }

  private void commit(Work work) throws Exception {
    jta.begin();
    try {
      work.run();
    } catch (Throwable e) {
      jta.rollback();
      throw e;
    }
    jta.commit();
  }

  private RollbackException rollsBack(String reason, Work work) throws SQLException {
    RollbackException failure = failure(RollbackException.class, reason, () -> commit(work));
    assertEquals(List.of(), stored());
    return failure;
  }

  /** Returns the databases that have this test's row. */
  private List<String> stored() throws SQLException {
    List<String> found = new ArrayList<>();
    for (String service : List.of(ORDERS, LEDGER, AUDIT, MARIA)) {
      if (!pools.get(service).database.query("SELECT id FROM item WHERE id = " + id).isEmpty()) {
        found.add(service);
      }
    }
    return found;
  }

  private static void endLedger(String verb) throws SQLException {
    Postgres ledger = pools.get(LEDGER).database;
    ledger.query(verb + " PREPARED '" + JtaServers.prepared(ledger).getFirst() + "'");
  }

  private Operation mail() {
    return Operation.action("shop", "mail", "mail " + id).afterCommit();
  }

  @Test
  void severalWritersCommitWithoutRequests() throws Exception {
    commit(() -> insert(AUDIT, LEDGER, ORDERS));
    assertEquals(List.of(ORDERS, LEDGER, AUDIT), stored());
    assertEquals(List.of(), REQUESTS);
    assertEquals(3, pools.get(ORDERS).statements.size(), "the insert, the deferred trigger and the decision");
    assertEquals(3, pools.get(LEDGER).statements.size(), "the insert, the prepare and its commit");
    assertEquals(3, pools.get(AUDIT).statements.size(), "the same");
    assertEquals(1, jta.count(Outcome.COMMITTED, true));
  }

  @Test
  void onlyDeferrableConstraintsCostAStatement() throws Exception {
    use(AUDIT, LEDGER);
    commit(() -> insert(AUDIT, LEDGER));
    assertEquals(2, pools.get(AUDIT).statements.size(), "the insert and the decision");
  }

  /** A check may wait for a lock, and an agent would meanwhile roll back a prepared branch. */
  @Test
  void deferredChecksPrecedeEveryPrepare() throws Exception {
    use(ORDERS, AUDIT, LEDGER);
    for (String refusing : List.of(ORDERS, LEDGER)) {
      rollsBack("refused by the trigger", () -> {
        insert(AUDIT, refusing.equals(ORDERS) ? LEDGER : ORDERS);
        sql(refusing, "INSERT INTO item VALUES (" + id + ", 'refuse')");
      });
      assertFalse(pools.get(AUDIT).hasRun(PREPARE));
    }
  }

  /** A pooler in transaction mode gives away every session that is outside a transaction. */
  @ParameterizedTest
  @CsvSource({"'', 1", "&preferQueryMode=simple, 1", "&preferQueryMode=extendedForPrepared, 1", "&autosave=conservative, 1",
      "&autosave=always&cleanupSavepoints=true, 0"})
  void preparedBranchKeepsItsSession(String options, String open) throws Exception {
    useOneSession(LEDGER, options);
    List<String> seen = new ArrayList<>();
    pools.get(ORDERS).after(DECIDE, connection -> seen.addAll(pools.get(LEDGER).database.query("SELECT count(*) FROM pg_stat_activity "
        + "WHERE datname = current_database() AND state = 'idle in transaction' AND application_name LIKE '%JDBC%'")));
    commit(() -> insert(ORDERS, LEDGER));
    assertEquals(List.of(open), seen);
    assertEquals(List.of(ORDERS, LEDGER), stored());
    assertEquals(3, pools.get(LEDGER).statements.size(), "the insert, the prepare and its commit, which needs no second attempt");
  }

  @ParameterizedTest
  @ValueSource(strings = {ORDERS, MARIA})
  void druidsWallSeesOnlyTheApplicationsSql(String decider) throws Exception {
    try (DruidDataSource first = DruidTest.behindWall(pools.get(decider).database);
        DruidDataSource second = DruidTest.behindWall(pools.get(LEDGER).database)) {
      jta = JtaManager.builder(() -> assent).database(decider, first).database(LEDGER, second).build();
      managers.add(jta);
      commit(() -> {
        failure(SQLException.class, "sql injection violation", () -> sql(decider, "SELECT 1; SELECT 2"));
        sql(decider, "INSERT INTO item VALUES (" + -id + ", '')");
      });
      commit(() -> {
        insert(decider, LEDGER);
        jta.operations().add(mail());
      });
    }
    assertEquals(2, stored().size());
    Await.equal(true, () -> fixture.actions.contains("mail " + id));
  }

  @Test
  void guideWithoutSpring() throws Exception {
    DataSource ordersPool = pools.get(ORDERS);
    DataSource ledgerPool = pools.get(LEDGER);
    JtaManager jta = JtaManager.builder(() -> assent).database("orders", ordersPool).database("ledger", ledgerPool).build();
    jta.probe();
    DataSource orders = jta.dataSource("orders");
    DataSource ledger = jta.dataSource("ledger");
    try (jta) {
      jta.begin();
      for (DataSource source : List.of(orders, ledger)) {
        Postgres.update(source.getConnection(), "INSERT INTO item VALUES (?)", id);
      }
      jta.commit();
    }
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void firstWriterDecides() throws Exception {
    commit(() -> {
      sql(ORDERS, "SELECT 1");
      insert(AUDIT, LEDGER);
    });
    assertEquals(List.of(LEDGER, AUDIT), stored());
    assertTrue(pools.get(LEDGER).hasRun(DECIDE));
  }

  @Test
  void oneWriterNeedsNoAssent() throws Exception {
    jta = JtaManager.builder(() -> {
      throw new AssertionError("Assent is not needed");
    }).database(ORDERS, pools.get(ORDERS)).database(LEDGER, pools.get(LEDGER)).build();
    commit(() -> {
      sql(ORDERS, "UPDATE item SET note = 'none' WHERE false");
      insert(LEDGER);
    });
    assertEquals(List.of(LEDGER), stored());
    assertEquals(1, jta.count(Outcome.COMMITTED, false));
  }

  @Test
  void writeInsideQueryCounts() throws Exception {
    use(AUDIT, LEDGER);
    rollsBack("current transaction is aborted", () -> {
      sql(LEDGER, "SELECT add_item(" + id + ")");
      insert(AUDIT);
      assertThrows(SQLException.class, () -> insert(AUDIT));
    });
    assertTrue(pools.get(LEDGER).hasRun(PREPARE));
    assertEquals(List.of(), REQUESTS, "an open transaction proves the rollback");
  }

  @Test
  void failedPrepareRollsBackEarlierBranches() throws Exception {
    rollsBack("NOTIFY", () -> {
      insert(ORDERS, LEDGER, AUDIT);
      sql(AUDIT, "NOTIFY jobs");
    });
    assertFalse(pools.get(ORDERS).hasRun(DECIDE));
  }

  @Test
  void triggersMayWarn() throws Exception {
    commit(() -> {
      sql(ORDERS, "INSERT INTO item VALUES (" + id + ", 'chatty')");
      sql(LEDGER, "INSERT INTO item VALUES (" + id + ", 'chatty')");
    });
    assertEquals(List.of(ORDERS, LEDGER), stored());
    assertEquals(List.of(), REQUESTS);
  }

  @ParameterizedTest
  @ValueSource(strings = {"orders", "orders ledger", "ledger orders", "audit orders ledger"})
  void swallowedErrorRollsBack(String writers) throws Exception {
    rollsBack("current transaction is aborted", () -> {
      insert(writers.split(" "));
      assertThrows(SQLException.class, () -> sql(writers.split(" ")[0], "SELECT 1 / 0"));
    });
  }

  @Test
  void handledErrorOfAFirstStatementLosesNothing() throws Exception {
    commit(() -> assertThrows(SQLException.class, () -> sql(LEDGER, "SELECT 1 / 0")));
    commit(() -> {
      assertThrows(SQLException.class, () -> sql(ORDERS, "SELECT 1 / 0"));
      assertThrows(SQLException.class, () -> insert(ORDERS));
      insert(LEDGER, AUDIT);
    });
    assertEquals(List.of(LEDGER, AUDIT), stored());
  }

  @Test
  void failedFirstStatementHidesNoWrite() throws Exception {
    Work copy = () -> jta.dataSource(LEDGER).getConnection().unwrap(BaseConnection.class).getCopyAPI()
        .copyIn("COPY item (id) FROM STDIN", new StringReader(id + "\n"));
    rollsBack("current transaction is aborted", () -> {
      insert(ORDERS);
      copy.run();
      assertThrows(SQLException.class, () -> sql(LEDGER, "SELECT 1 / 0"));
    });
    rollsBack("current transaction is aborted", () -> {
      insert(ORDERS);
      assertThrows(SQLException.class, () -> sql(LEDGER, "SAVEPOINT s; SELECT 1 / 0"));
      sql(LEDGER, "ROLLBACK TO s");
      insert(LEDGER);
      assertThrows(SQLException.class, () -> insert(LEDGER));
    });
    useOneSession(LEDGER, "&autosave=always");
    commit(() -> {
      insert(ORDERS);
      assertThrows(SQLException.class, () -> sql(LEDGER, "SELECT 1 / 0"));
      copy.run();
    });
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void refusedWriteToAForeignTableIsReported() throws Exception {
    URI remote = pools.get(ORDERS).database.uri();
    pools.get(AUDIT).database.query("""
        CREATE EXTENSION postgres_fdw;
        CREATE SERVER orders FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '%s', port '%d', dbname '%s');
        CREATE USER MAPPING FOR CURRENT_USER SERVER orders OPTIONS (user '%s');
        CREATE FOREIGN TABLE part (item int) SERVER orders"""
        .formatted(remote.getHost(), remote.getPort(), remote.getPath().substring(1), remote.getUserInfo().split(":")[0]));
    try (Log log = new Log()) {
      failure(HeuristicMixedException.class, "audit has refused a write", () -> commit(() -> {
        insert(LEDGER);
        sql(AUDIT, "INSERT INTO part VALUES (0) RETURNING item");
      }));
      assertEquals(1, log.count("OUTCOME_MIXED"));
    }
    assertEquals(List.of(LEDGER), stored());
  }

  @Test
  void readerMayLoseItsSessionAtItsCommit() throws Exception {
    useOneSession(AUDIT, "");
    try (Log log = new Log()) {
      commit(() -> {
        String pid = query(AUDIT, "SELECT pg_backend_pid()");
        pools.get(LEDGER).after("COMMIT", connection -> pools.get(AUDIT).database.query("SELECT pg_terminate_backend(" + pid + ", 60000)"));
        insert(LEDGER);
      });
      assertEquals(1, log.count("no write is affected"));
    }
    assertEquals("1", query(AUDIT, "SELECT 1"), "the pool has replaced the session");
  }

  @Test
  void isolationLevelAppliesToOneTransaction() throws Exception {
    useOneSession(LEDGER, "");
    useOneSession(MARIA, "&useLocalTransactionState=true&useLocalSessionState=true");
    use(LEDGER, MARIA);
    commit(() -> {
      jta.setIsolationLevel(Connection.TRANSACTION_SERIALIZABLE);
      assertEquals("serializable", query(LEDGER, "SHOW transaction_isolation"));
      failure(IllegalStateException.class, "already used a database", () -> jta.setIsolationLevel(Connection.TRANSACTION_READ_COMMITTED));
      for (String service : List.of(LEDGER, MARIA)) {
        Connection connection = jta.dataSource(service).getConnection();
        connection.setTransactionIsolation(connection.getTransactionIsolation());
        failure(SQLException.class, "runs at SERIALIZABLE",
            () -> connection.setTransactionIsolation(Connection.TRANSACTION_READ_COMMITTED));
      }
      insert(LEDGER, MARIA);
    });
    assertEquals(List.of(LEDGER, MARIA), stored());
    commit(() -> {
      jta.setIsolationLevel(Connection.TRANSACTION_READ_COMMITTED);
      assertTrue(mariaDbSeesLaterCommits());
    });
    commit(() -> {
      assertThrows(IllegalArgumentException.class, () -> jta.setIsolationLevel(Connection.TRANSACTION_NONE));
      jta.setIsolationLevel(Connection.TRANSACTION_READ_COMMITTED);
      sql(MARIA, "SELECT 1"); // which needs no transaction, so a driver may skip the COMMIT
    });
    commit(() -> {
      assertFalse(mariaDbSeesLaterCommits());
      assertEquals("read committed", query(LEDGER, "SHOW transaction_isolation"));
    });
  }

  private boolean mariaDbSeesLaterCommits() throws SQLException {
    String before = query(MARIA, "SELECT count(*) FROM item");
    pools.get(MARIA).database.query("INSERT INTO item VALUES (" + IDS.incrementAndGet() + ", '')");
    return !query(MARIA, "SELECT count(*) FROM item").equals(before);
  }

  @Test
  void connectionsLevelIsAppliedOrRefused() throws Exception {
    use(LEDGER, MARIA);
    commit(() -> {
      jta.dataSource(MARIA).getConnection().setTransactionIsolation(Connection.TRANSACTION_READ_COMMITTED);
      assertTrue(mariaDbSeesLaterCommits());
      jta.dataSource(MARIA).getConnection().setTransactionIsolation(Connection.TRANSACTION_READ_COMMITTED);
      jta.dataSource(LEDGER).getConnection().setTransactionIsolation(Connection.TRANSACTION_REPEATABLE_READ);
      assertEquals("repeatable read", query(LEDGER, "SHOW transaction_isolation"));
      for (String service : List.of(LEDGER, MARIA)) {
        Connection connection = jta.dataSource(service).getConnection();
        SQLException late = assertThrows(SQLException.class, () -> connection.setTransactionIsolation(Connection.TRANSACTION_SERIALIZABLE));
        assertEquals("25001", late.getSQLState());
      }
    });
  }

  @ParameterizedTest
  @ValueSource(strings = {"COMMIT", " rollback work", "END", "PREPARE  TRANSACTION 'mine'", "SELECT 1; ROLLBACK",
      "/* a\n*/ -- b\nCOMMIT", "; COMMIT", "/* a */ ROLLBACK AND CHAIN", "SELECT 1; ROLLBACK; BEGIN",
      "SELECT '\\', $a$ ' $a$ AS b$c$; COMMIT", "SAVEPOINT s; ROLLBACK TO s; COMMIT", "/* /* noticed afterwards */ */ ROLLBACK"})
  void sqlCannotEndTheTransaction(String sql) throws Exception {
    rollsBack("TRANSACTION_CONTROL", () -> {
      insert(ORDERS, LEDGER);
      failure(SQLException.class, "TRANSACTION_CONTROL", () -> sql(LEDGER, sql));
    });
  }

  @Test
  void scriptMayMentionACommit() throws Exception {
    commit(() -> {
      insert(ORDERS, LEDGER);
      sql(LEDGER, """
          SELECT 'it''s; COMMIT', E'it''s \\'; COMMIT' AS "; COMMIT"; /* ; COMMIT */ -- ; COMMIT
          CREATE PROCEDURE batch() LANGUAGE plpgsql AS $body$ BEGIN PERFORM $$ $$; COMMIT; END $body$;
          CREATE FUNCTION one() RETURNS int BEGIN ATOMIC SELECT 1; END""");
    });
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void jdbcCannotEndTheTransaction() throws Exception {
    for (FaultyPool.Action action : List.<FaultyPool.Action>of(Connection::commit, Connection::rollback, c -> c.setAutoCommit(true),
        c -> c.createStatement().getConnection().commit(), c -> c.getMetaData().getConnection().commit(),
        c -> c.createStatement().executeQuery("SELECT 1").getStatement().getConnection().commit(),
        c -> c.getMetaData().getSchemas().getStatement().getConnection().commit(),
        c -> cursor(c).getStatement().getConnection().commit())) {
      rollsBack("TRANSACTION_CONTROL", () -> {
        insert(ORDERS, LEDGER);
        failure(SQLException.class, "TRANSACTION_CONTROL", () -> action.run(jta.dataSource(LEDGER).getConnection()));
      });
    }
  }

  private static ResultSet cursor(Connection connection) throws SQLException {
    Postgres.update(connection, "DECLARE page CURSOR FOR SELECT 1");
    ResultSet row = connection.createStatement().executeQuery("SELECT 'page'::refcursor");
    row.next();
    return (ResultSet) row.getObject(1);
  }

  @Test
  void closingThroughAResultClosesOnlyTheHandle() throws Exception {
    commit(() -> {
      insert(ORDERS, LEDGER);
      PreparedStatement statement = jta.dataSource(LEDGER).getConnection().prepareStatement("SELECT 1");
      ResultSet rows = statement.executeQuery();
      assertSame(statement, rows.getStatement());
      rows.getStatement().getConnection().close();
    });
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void rollbackBehindTheHandleIsNoticed() throws Exception {
    rollsBack("TRANSACTION_CONTROL", () -> {
      insert(ORDERS, LEDGER);
      jta.dataSource(LEDGER).getConnection().unwrap(BaseConnection.class).rollback();
      assertThrows(SQLException.class, () -> sql(LEDGER, "UPDATE total SET n = n"));
    });
  }

  @ParameterizedTest
  @ValueSource(strings = {"", "/* a */ "})
  void onlySqlHasSavepointsAndOnlyBeforeOperations(String comment) throws Exception {
    rollsBack("operations do not follow", () -> {
      sql(LEDGER, "SAVEPOINT s");
      jta.operations().add(mail());
      assertThrows(SQLException.class, () -> sql(LEDGER, comment + "ROLLBACK TO s"));
    });
    commit(() -> {
      jta.dataSource(AUDIT).getConnection().createStatement().executeBatch();
      failure(SQLException.class, "TRANSACTION_CONTROL", () -> jta.dataSource(LEDGER).getConnection().setSavepoint());
      insert(ORDERS, LEDGER);
      sql(LEDGER, "SAVEPOINT s");
      assertThrows(SQLException.class, () -> insert(LEDGER));
      sql(LEDGER, "ROLLBACK " + comment + "TO SAVEPOINT s");
    });
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void connectionStaysWithItsTransaction() throws Exception {
    try (Connection early = jta.dataSource(LEDGER).getConnection();
        PreparedStatement insert = early.prepareStatement("INSERT INTO item VALUES (" + id + ")")) {
      rollsBack("CONNECTION_OUTSIDE_TRANSACTION", () -> assertThrows(SQLException.class, insert::execute));
    }
    jta.begin();
    Connection outer = jta.dataSource(LEDGER).getConnection();
    jakarta.transaction.Transaction suspended = jta.suspend();
    rollsBack("CONNECTION_OUTSIDE_TRANSACTION", () -> assertThrows(SQLException.class, outer::createStatement));
    jta.resume(suspended);
    FutureTask<Integer> worker = new FutureTask<>(() -> Postgres.update(outer, "INSERT INTO item VALUES (" + id + ")"));
    Thread.startVirtualThread(worker);
    assertEquals(1, worker.get());
    jta.commit();
    assertEquals(List.of(LEDGER), stored());
    assertTrue(outer.isClosed());
    failure(SQLException.class, "has ended", outer::createStatement);
  }

  @Test
  void foreignResourceDoomsTheTransaction() throws Exception {
    XAResource queue = (XAResource) Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {XAResource.class},
        (self, method, arguments) -> null);
    rollsBack("FOREIGN_RESOURCE", () -> {
      insert(ORDERS);
      assertThrows(SystemException.class, () -> jta.getTransaction().enlistResource(queue));
    });
  }

  @Test
  void configurationIsChecked() {
    DataSource maria = pools.get(MARIA);
    JtaManager.Builder five = JtaManager.builder(() -> assent);
    List.of("a", "b", "c", "d", "e").forEach(service -> five.database(service, maria));
    try (JtaManager several = five.build()) {
      failure(IllegalStateException.class, "but a and b are. MariaDB must decide, because", several::probe);
    }
    failure(IllegalArgumentException.class, "named twice", () -> five.database("a", maria));
    failure(IllegalArgumentException.class, "at most 5", () -> five.database("f", maria));
    assertTrue(manager(LEDGER, ORDERS).probe().get(ORDERS).problem().contains("max_prepared_transactions"));
  }

  @Test
  void synchronizationsRunInOrder() throws Exception {
    List<String> calls = new ArrayList<>();
    record Hook(String name, List<String> calls) implements Synchronization {
      @Override
      public void beforeCompletion() {
        calls.add("before " + name);
      }

      @Override
      public void afterCompletion(int status) {
        calls.add(name + " " + status);
        throw new IllegalStateException("which changes nothing");
      }
    }
    try (Log log = new Log()) {
      commit(() -> {
        jta.registerInterposedSynchronization(new Hook("interposed", calls));
        jta.getTransaction().registerSynchronization(new Hook("plain", calls));
        insert(ORDERS, LEDGER);
      });
      assertEquals(2, log.count("a synchronization has failed"));
    }
    assertEquals(List.of("before plain", "before interposed", "interposed " + Status.STATUS_COMMITTED, "plain " + Status.STATUS_COMMITTED),
        calls);
  }

  @Test
  void anyThrowableEndsTheTransaction() throws Exception {
    IOException undeclared = new IOException("cannot serialize");
    assertSame(undeclared, rollsBack("cannot serialize", () -> {
      insert(ORDERS, LEDGER);
      beforeCompletion(() -> {
        throw undeclared;
      });
    }).getCause());
    jta.begin();
    jta.operations().add(mail());
    jta.operations().beforeCommit(ready -> {
      throw Undeclared.raise(undeclared);
    });
    assertSame(undeclared, assertThrows(RuntimeException.class, () -> jta.runCallbacks(() -> {})).getCause(), "so that Spring rolls back");
    failure(RollbackException.class, "cannot serialize", jta::commit);
  }

  @Test
  void errorFromAPoolLeavesNoBranchPrepared() throws Exception {
    FaultyPool.Action error = connection -> {
      throw new InternalError("a bug in the pool");
    };
    pools.get(AUDIT).after(PREPARE, error);
    assertThrows(InternalError.class, () -> commit(() -> insert(ORDERS, LEDGER, AUDIT)));
    assertEquals(List.of(), JtaServers.prepared(pools.get(LEDGER).database));
    assertEquals(List.of(), stored());

    pools.get(ORDERS).after(DECIDE, error);
    pools.get(LEDGER).before("COMMIT PREPARED", error);
    commit(() -> insert(ORDERS, LEDGER, AUDIT));
    assertEquals(List.of(ORDERS, LEDGER, AUDIT), stored());
  }

  @Test
  void nothingCommitsAfterAnotherThreadsRollback() throws Exception {
    rollsBack("another thread", () -> {
      insert(ORDERS);
      onAnotherThread(jta.getTransaction()::rollback).get();
      assertEquals(Status.STATUS_ROLLEDBACK, jta.getStatus());
      failure(SQLException.class, "has ended", () -> insert(LEDGER));
    });
  }

  @Test
  void threadBeginsAgainAfterAnotherHasEndedItsTransaction() throws Exception {
    jta.begin();
    onAnotherThread(jta.getTransaction()::rollback).get();
    jta.begin();
    insert(ORDERS);
    onAnotherThread(jta.getTransaction()::commit).get();
    commit(() -> insert(LEDGER));
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void anotherThreadsRollbackStopsTheRunningStatement() throws Exception {
    jta.setTransactionTimeout(3600); // so that only the rollback can end the statement
    jta.begin();
    insert(LEDGER);
    jakarta.transaction.Transaction transaction = jta.getTransaction();
    FutureTask<Boolean> watchdog = onAnotherThread(() -> {
      Await.equal(List.of("1"), () -> pools.get(LEDGER).database.query(
          "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'"));
      transaction.rollback();
    });
    failure(SQLException.class, "has ended", () -> sql(LEDGER, "SELECT pg_sleep(3600)"));
    watchdog.get();
    jta.rollback();
    assertEquals(List.of(), stored());
  }

  @Test
  void suspendedTransactionsHooksWriteInsideIt() throws Exception {
    jta.begin();
    beforeCompletion(() -> {
      insert(ORDERS, LEDGER);
      throw new IllegalStateException("the flush has failed");
    });
    jakarta.transaction.Transaction suspended = jta.suspend();
    commit(() -> {
      insert(AUDIT);
      failure(RollbackException.class, "the flush has failed", suspended::commit);
    });
    assertEquals(List.of(AUDIT), stored());
  }

  @Test
  void timeoutReturnsTheConnectionsOfAnAbandonedTransaction() throws Exception {
    onAnotherThread(() -> {
      jta.setTransactionTimeout(2);
      jta.begin();
      insert(LEDGER);
    }).get();
    Await.equal(0, pools.get(LEDGER).pool.getHikariPoolMXBean()::getActiveConnections);
    assertEquals(List.of(), stored());
  }

  @Test
  void timeoutEndsDeadlockAcrossDatabases() throws Exception {
    CyclicBarrier locked = new CyclicBarrier(2);
    FutureTask<Boolean> patient = new FutureTask<>(() -> {
      commit(() -> {
        insert(ORDERS);
        locked.await();
        locked.await();
        insert(LEDGER);
      });
      return true;
    });
    Thread.startVirtualThread(patient);
    locked.await();
    jta.setTransactionTimeout(3);
    jta.begin();
    insert(LEDGER);
    locked.await();
    failure(SQLException.class, "TRANSACTION_TIMEOUT", () -> insert(ORDERS));
    assertTrue(patient.get(), "the rows are free although this thread has not ended its transaction");
    failure(RollbackException.class, "TRANSACTION_TIMEOUT", jta::commit);
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void timeoutRunsUntilTheDecision() throws Exception {
    jta.setTransactionTimeout(3);
    pools.get(LEDGER).after(PREPARE, connection -> Await.equal(Status.STATUS_MARKED_ROLLBACK, jta::getStatus));
    rollsBack("TRANSACTION_TIMEOUT", () -> insert(ORDERS, LEDGER));
    assertFalse(pools.get(ORDERS).hasRun(DECIDE));
  }

  @Test
  void prepareWithoutCleanResponseRollsBack() throws Exception {
    pools.get(LEDGER).after(PREPARE, DISCONNECT);
    rollsBack("the connection is lost", () -> insert(ORDERS, LEDGER));
    pools.get(LEDGER).warnAt = PREPARE;
    try {
      rollsBack("may not be replicated", () -> insert(ORDERS, LEDGER));
    } finally {
      pools.get(LEDGER).warnAt = null;
    }
    assertFalse(pools.get(ORDERS).hasRun(DECIDE));
  }

  /** A pool's filter can reject a statement, and leave the transaction open and healthy. */
  @ParameterizedTest
  @ValueSource(strings = {PREPARE, DECIDE})
  void statementThatIsNeverSentCommitsNothing(String step) throws Exception {
    for (Exception rejection : List.of(new SQLException("rejected by a filter"), new IllegalArgumentException("rejected by a filter"))) {
      pools.get(step.equals(PREPARE) ? LEDGER : ORDERS).before(step, connection -> {
        throw rejection;
      });
      rollsBack("rejected by a filter", () -> insert(ORDERS, LEDGER, AUDIT));
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {ORDERS, MARIA})
  void checkResolvesLostCommit(String decider) throws Exception {
    use(decider, LEDGER);
    pools.get(decider).before(DECIDE, DISCONNECT);
    rollsBack("the connection is lost", () -> insert(decider, LEDGER));
    pools.get(decider).after(DECIDE, DISCONNECT);
    commit(() -> insert(decider, LEDGER));
    assertEquals(2, stored().size());
  }

  @Test
  void canceledWaitForStandbyIsNoDecision() throws Exception {
    Postgres orders = pools.get(ORDERS).database;
    String waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query LIKE '%COMMIT' AND application_name LIKE '%JDBC%'";
    FutureTask<Boolean> commit = new FutureTask<>(() -> {
      commit(() -> insert(ORDERS, LEDGER));
      return true;
    });
    try {
      orders.query("ALTER SYSTEM SET synchronous_standby_names = 'absent'");
      orders.query("SELECT pg_reload_conf()");
      Await.equal(List.of("absent"), () -> orders.query("SHOW synchronous_standby_names"));
      Thread.startVirtualThread(commit);
      Await.equal(List.of("t"), () -> orders.query("SELECT pg_cancel_backend(pid) " + waiting));
      Await.equal(true, () -> REQUESTS.stream().anyMatch(path -> path.endsWith("/check")));
      assertEquals(1, JtaServers.prepared(pools.get(LEDGER).database).size());
    } finally {
      orders.query("ALTER SYSTEM RESET synchronous_standby_names");
      orders.query("SELECT pg_reload_conf()");
    }
    assertTrue(commit.get());
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void noIsNotReportedAfterTheCleanUp() throws Exception {
    pools.get(ORDERS).after(DECIDE, connection -> { // what the agents do while the application is paused
      endLedger("COMMIT");
      pools.get(ORDERS).database.query("DELETE FROM assent_local.decision WHERE committed");
      DISCONNECT.run(connection);
    });
    commit(() -> insert(ORDERS, LEDGER));
    assertEquals(List.of(ORDERS, LEDGER), stored());
    assertTrue(pools.get(LEDGER).hasRun("ROLLBACK PREPARED"), "the check has said no");
  }

  @Test
  void unknownOutcomeIsLeftToTheAgents() throws Exception {
    clusterIsDown = true;
    pools.get(ORDERS).after(DECIDE, DISCONNECT);
    failure(SystemException.class, "OUTCOME_UNKNOWN", () -> commit(() -> insert(ORDERS, LEDGER)));
    assertFalse(pools.get(LEDGER).hasRun(" PREPARED "));
    assertEquals(1, jta.branchesLeftToAgents());
    Await.equal(List.of(ORDERS, LEDGER), this::stored);
  }

  @Test
  void oneWriterWithoutResponseIsUnknown() throws Exception {
    pools.get(ORDERS).after("COMMIT", DISCONNECT);
    failure(SystemException.class, "OUTCOME_UNKNOWN", () -> commit(() -> insert(ORDERS)));
    assertEquals(List.of(), REQUESTS);
  }

  @Test
  void branchIsCommittedOnAnotherConnection() throws Exception {
    pools.get(LEDGER).before("COMMIT PREPARED", DISCONNECT);
    pools.get(AUDIT).after("COMMIT PREPARED", DISCONNECT);
    commit(() -> insert(ORDERS, LEDGER, AUDIT));
    assertEquals(List.of(ORDERS, LEDGER, AUDIT), stored());
    assertEquals(0, jta.branchesLeftToAgents());
  }

  @Test
  void overruledBranchIsReported() throws Exception {
    pools.get(ORDERS).after(DECIDE, connection -> endLedger("ROLLBACK"));
    try (Log log = new Log()) {
      failure(HeuristicMixedException.class, "at ledger is ABORTED", () -> commit(() -> insert(ORDERS, LEDGER)));
      assertEquals(1, log.count("OUTCOME_MIXED"));
    }
  }

  @Test
  void mariaDbDecidesWhereverItIsConfigured() throws Exception {
    use(LEDGER, MARIA, AUDIT);
    commit(() -> {
      insert(LEDGER, MARIA, AUDIT);
      jta.operations().add(mail());
    });
    assertEquals(List.of(LEDGER, AUDIT, MARIA), stored());
    assertTrue(pools.get(MARIA).hasRun(DECIDE));
    Await.equal(true, () -> fixture.actions.contains("mail " + id));
  }

  @ParameterizedTest
  @ValueSource(strings = {"maria", "maria ledger"})
  void mariaDbNoticesItsOwnRollback(String writers) throws Exception {
    use(LEDGER, MARIA);
    pools.get(MARIA).before("SELECT 'deadlock'", connection -> {
      connection.rollback();
      throw new SQLException("Deadlock found when trying to get lock", "40001");
    });
    rollsBack("ended early", () -> {
      sql(MARIA, "INSERT INTO item VALUES (" + -id + ", '')");
      assertThrows(SQLException.class, () -> sql(MARIA, "SELECT 'deadlock'"));
      insert(writers.split(" "));
    });
  }

  /** A streamed result reports a deadlock only when its row is read. */
  @Test
  void mariaDbNoticesARollbackThatAResultReports() throws Exception {
    use(LEDGER, MARIA);
    pools.get(MARIA).after("SELECT 'deadlock'", Connection::rollback);
    rollsBack("ended early", () -> {
      ResultSet rows = jta.dataSource(MARIA).getConnection().createStatement().executeQuery("SELECT 'deadlock'");
      assertThrows(SQLException.class, () -> rows.getString("missing"));
      insert(MARIA);
    });
  }

  /** A driver that replays transactions repeats the CALL after a lost response, and reports the repetition's error. */
  @Test
  void errorOfARepeatedDecisionIsNoRefusal() throws Exception {
    use(LEDGER, MARIA);
    pools.get(MARIA).after(DECIDE, connection -> {
      throw new SQLException("the transaction ended early", "AS011");
    });
    commit(() -> insert(LEDGER, MARIA));
    assertEquals(List.of(LEDGER, MARIA), stored());
  }

  @Test
  void mariaDbDecidesFromAnotherSchema() throws Exception {
    useOneSession(MARIA, "");
    use(LEDGER, MARIA);
    commit(() -> {
      insert(LEDGER, MARIA);
      jta.dataSource(MARIA).getConnection().setCatalog("mysql");
    });
    assertEquals(List.of(LEDGER, MARIA), stored());
  }

  @Test
  void mariaDbCannotCommitImplicitly() throws Exception {
    use(LEDGER, MARIA);
    for (String sql : List.of("TRUNCATE missing", "START TRANSACTION", "begin", "LOCK TABLES item READ", "DROP TABLE IF EXISTS missing",
        "CREATE TABLE IF NOT EXISTS item (id int)", "ALTER TABLE item COMMENT ''", "ANALYZE TABLE item", "SET autocommit = 1",
        "/* a\n*/ -- b\n# c\nCOMMIT", "/* a */ ROLLBACK", "/*!40000 ALTER TABLE item DISABLE KEYS */", "SET LOCAL autocommit = 1",
        "SET STATEMENT lock_wait_timeout = 1 FOR TRUNCATE missing", "SET foreign_key_checks = 1, @@autocommit = 1")) {
      rollsBack("TRANSACTION_CONTROL", () -> {
        insert(LEDGER, MARIA);
        failure(SQLException.class, "TRANSACTION_CONTROL", () -> sql(MARIA, sql));
      });
    }
    commit(() -> {
      insert(LEDGER, MARIA);
      for (String sql : List.of("CREATE TEMPORARY TABLE scratch (n int)", "create or replace temporary table scratch (n int)",
          "BEGIN NOT ATOMIC DELETE FROM scratch; END", "/* drop */ DROP  TEMPORARY TABLE scratch", "SET autocommit = 0",
          "CREATE /*!32302 TEMPORARY */ TABLE scratch (n int)", "DROP /*!40005 TEMPORARY */ TABLE scratch", "-- drop\nSELECT 1",
          "SET @autocommit = @@autocommit, @note = 'autocommit = 1'",
          "SET STATEMENT lock_wait_timeout = 1 FOR SELECT 'for drop' FROM item FOR UPDATE", "/* a */ ".repeat(20_000) + "SELECT 1")) {
        sql(MARIA, sql);
      }
    });
    assertEquals(List.of(LEDGER, MARIA), stored());
  }

  @Test
  void commitsGoOnWhileTheClusterIsDown() throws Exception {
    clusterIsDown = true;
    try (Log log = new Log()) {
      JtaManager passed = jta;
      jta = manager(ORDERS, LEDGER);
      FutureTask<Map<String, ProbeResult>> first = new FutureTask<>(jta::probe);
      Thread.startVirtualThread(first);
      ProbeResult silent = passed.probe().get(LEDGER);
      assertTrue(silent.allowsCommits());
      assertNotNull(silent.problem());
      assertEquals(1, log.count("the probe of ledger has no result"));
      assertFalse(first.get().get(LEDGER).allowsCommits());
      rollsBack("PROBE_FAILED", () -> insert(ORDERS, LEDGER));

      JtaManager unprobed = jta;
      jta = passed;
      commit(() -> insert(ORDERS, LEDGER));
      assertEquals(List.of(ORDERS, LEDGER), stored());
      clusterIsDown = false;
      Await.equal(true, () -> unprobed.probeResults().values().stream().allMatch(ProbeResult::allowsCommits));
    }
  }

  @Test
  void copiedDatabaseStopsJointCommits() throws Exception {
    Postgres copy = fixture.servers.createDatabase(SCHEMA);
    Process dump = new ProcessBuilder("sh", "-c", "pg_dump --clean --if-exists \"$0\" | psql --quiet --set ON_ERROR_STOP=1 \"$1\"",
        pools.get(LEDGER).database.uri().toString(), copy.uri().toString()).redirectErrorStream(true).start();
    String output = new String(dump.getInputStream().readAllBytes());
    assertEquals(0, dump.waitFor(), output);
    FaultyPool ledger = pools.get(LEDGER);
    try (var copied = copy.pool(2); Log log = new Log()) {
      ledger.setTargetDataSource(copied);
      rollsBack("this connection leads to the database", () -> insert(ORDERS, LEDGER)); // the latest probe has seen the original
      assertFalse(jta.probe().get(LEDGER).allowsCommits());
      assertEquals(1, log.count("PROBE_FAILED"));
      rollsBack("PROBE_FAILED", () -> insert(ORDERS, LEDGER));
      commit(() -> insert(ORDERS, AUDIT));
      ledger.setTargetDataSource(ledger.pool);
      Await.equal(new ProbeResult(true, null), () -> jta.probeResults().get(LEDGER));
    }
  }

  @Test
  void probeOutlivesSilenceAndErrors() throws Exception {
    useOneSession(LEDGER, "");
    List<Integer> timeouts = new CopyOnWriteArrayList<>();
    pools.get(LEDGER).before("probe_joint", connection -> {
      timeouts.add(connection.getNetworkTimeout());
      throw new InternalError("a bug in the pool");
    });
    assertEquals(new ProbeResult(true, "a bug in the pool"), jta.probe().get(LEDGER));
    Await.equal(new ProbeResult(true, null), () -> jta.probeResults().get(LEDGER));
    try (Connection connection = pools.get(LEDGER).getConnection()) {
      timeouts.add(connection.getNetworkTimeout());
    }
    assertEquals(List.of(30_000, 0), timeouts);
  }

  /** After a rebind, the databases reject the probe before it has sent a request that could reveal the new cluster. */
  @Test
  void probeFindsTheClusterThatHasReplacedItsOwn() throws Exception {
    InterruptingClient http = new InterruptingClient();
    Assent client = http.install(fixture.servers.coordinator.client()).build();
    jta = JtaManager.builder(() -> client).database(ORDERS, pools.get(ORDERS)).database(LEDGER, pools.get(LEDGER)).build();
    managers.add(jta);
    try (TestCoordinator lost = TestCoordinator.start()) {
      http.route = url -> URI.create(lost.url() + url.getRawPath());
      assertFalse(jta.probe().get(LEDGER).allowsCommits());
      http.route = url -> url;
    }
    Await.equal(true, () -> jta.probe().values().stream().allMatch(ProbeResult::allowsCommits));
    commit(() -> insert(ORDERS, LEDGER));
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void probeRecoversThoughOneEndpointIsReassigned() throws Exception {
    String own = fixture.servers.coordinator.url();
    try (TestCoordinator stranger = TestCoordinator.start()) {
      InterruptingClient http = new InterruptingClient();
      Assent client = http.install(Assent.builder().endpoints(own, stranger.url())).build();
      jta = JtaManager.builder(() -> client).database(ORDERS, pools.get(ORDERS)).database(LEDGER, pools.get(LEDGER)).build();
      managers.add(jta);
      http.route = url -> URI.create(own + url.getRawPath());
      pools.get(LEDGER).before("probe_joint", connection -> {
        throw new SQLException("the agent has not created the function yet", "42883");
      });
      assertFalse(jta.probe().get(LEDGER).allowsCommits());
      http.route = url -> url;
      assertEquals(new ProbeResult(true, null), jta.probe().get(LEDGER));
    }
  }

  @Test
  void firstJointCommitProbes() throws Exception {
    jta = manager(ORDERS, LEDGER);
    commit(() -> insert(ORDERS, LEDGER));
    assertEquals(2, REQUESTS.stream().filter(path -> path.endsWith("/check")).count());
  }

  @ParameterizedTest
  @ValueSource(strings = {"", "ledger", "orders ledger"})
  void idempotencyKeyCommitsOnce(String writers) throws Exception {
    String[] services = writers.isEmpty() ? new String[0] : writers.split(" ");
    TxOptions once = TxOptions.defaults().idempotencyKey("item/" + id);
    commit(() -> {
      insert(services);
      jta.operations().add(once, mail());
    });
    RollbackException duplicate = assertThrows(RollbackException.class, () -> commit(() -> {
      for (String service : services) {
        sql(service, "DELETE FROM item WHERE id = " + id);
      }
      jta.operations().add(once, mail());
    }));
    assertInstanceOf(ReplayedException.class, duplicate.getCause());
    assertEquals(List.of(services), stored());
    Await.equal(1L, () -> fixture.actions.stream().filter(("mail " + id)::equals).count());
  }

  @Test
  void operationsAndDatabasesFailTogether() throws Exception {
    RollbackException declined = rollsBack("declined", () -> {
      insert(ORDERS, LEDGER);
      jta.operations().add(Operation.action("shop", "charge", "stolen"));
    });
    assertInstanceOf(AbortedException.class, declined.getCause());
    rollsBack("refused by the trigger", () -> {
      insert(ORDERS);
      sql(LEDGER, "INSERT INTO item VALUES (" + id + ", 'refuse')");
      jta.operations().add(Operation.action("shop", "charge", "early " + id));
    });
    assertFalse(fixture.actions.contains("early " + id), "deferred constraints precede the submission");
    rollsBack("NOTIFY", () -> {
      insert(ORDERS, LEDGER);
      sql(LEDGER, "NOTIFY jobs");
      jta.operations().add(Operation.action("shop", "charge", "card " + id), mail());
    });
    Await.equal(true, () -> fixture.actions.contains("-card " + id));
    assertFalse(fixture.actions.contains("mail " + id));
  }

  @Test
  void callbackMayWriteToAnotherDatabase() throws Exception {
    pools.get(ORDERS).after(DECIDE, DISCONNECT);
    commit(() -> {
      insert(ORDERS);
      jta.operations().add(Operation.action("shop", "charge", "card " + id), mail());
      jta.operations().beforeCommit(ready ->
          sql(LEDGER, "INSERT INTO item VALUES (" + id + ", " + ready.branches().getFirst().results().getFirst() + ")"));
    });
    assertEquals(List.of("42"), pools.get(LEDGER).database.query("SELECT note FROM item WHERE id = " + id));
    Await.equal(true, () -> fixture.actions.contains("mail " + id));
  }

  @Test
  void operationsCannotWaitForOwnRows() throws Exception {
    rollsBack("LOCKS_UNSUPPORTED", () -> {
      insert(ORDERS);
      jta.operations().add(TxOptions.locking(Lock.exclusive("item")), mail());
    });
    rollsBack("OPERATION_ON_OWN_DATABASE", () -> {
      insert(ORDERS, LEDGER);
      jta.operations().add(Operation.of(LEDGER, Map.of()));
    });
    assertEquals(List.of(), REQUESTS);
  }
}
