package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static io.github.assenttx.integration.FaultyPool.DISCONNECT;
import static java.sql.Connection.TRANSACTION_READ_COMMITTED;
import static java.sql.Connection.TRANSACTION_SERIALIZABLE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.mysql.cj.jdbc.JdbcConnection;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.JtaManager;
import io.github.assenttx.JtaManager.Outcome;
import io.github.assenttx.Operation;
import jakarta.transaction.RollbackException;
import jakarta.transaction.Status;
import jakarta.transaction.SystemException;
import java.net.URI;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.TransactionAwareDataSourceProxy;

/** Tests the JTA manager's XA branches. Orders and stock share a MySQL server, and ledger has another. {@code test.sh --mysql} runs it. */
@Timeout(300)
class JtaXaIT {
  private static final String ORDERS = "orders";
  private static final String STOCK = "stock";
  private static final String LEDGER = "ledger";
  private static final String POSTGRES = "postgres";
  private static final String MARIA = "maria";
  private static final String DECIDE = "decide_joint";
  private static final String CLUSTER_HEADER = "Assent-Cluster";
  private static final String SCHEMA = "CREATE TABLE item (id int PRIMARY KEY, n int NOT NULL DEFAULT 0)";
  private static final int LOCK_NOWAIT = 3572;
  private static final AtomicInteger IDS = new AtomicInteger();

  private static JtaServers fixture;
  private static Map<String, FaultyPool> pools;
  private static Assent assent;

  private final int id = IDS.incrementAndGet();
  private final List<AutoCloseable> resources = new ArrayList<>();
  private JtaManager jta;

  private interface Work {
    void run() throws Exception;
  }

  @BeforeAll
  static void start() throws Exception {
    fixture = new JtaServers();
    pools = Map.of(ORDERS, new FaultyPool(fixture.add(ORDERS, "ASSENT_TEST_MYSQL_DSN", SCHEMA)),
        STOCK, new FaultyPool(fixture.add(STOCK, "ASSENT_TEST_MYSQL_DSN", SCHEMA)),
        LEDGER, new FaultyPool(fixture.add(LEDGER, "ASSENT_TEST_OTHER_MYSQL_DSN", SCHEMA)),
        POSTGRES, new FaultyPool(fixture.add(POSTGRES, SCHEMA)),
        MARIA, new FaultyPool(fixture.add(MARIA, "ASSENT_TEST_MARIADB_DSN", SCHEMA)));
    assent = fixture.servers.coordinator.client().build();
  }

  @AfterAll
  static void stop() throws Exception {
    pools.values().forEach(FaultyPool::close);
    fixture.close();
  }

  @BeforeEach
  void build() throws Exception {
    use(POSTGRES, ORDERS, STOCK, LEDGER);
  }

  @AfterEach
  void nothingIsLeft() throws Exception {
    assertEquals(Status.STATUS_NO_TRANSACTION, jta.getStatus());
    jta.close();
    for (String service : List.of(STOCK, LEDGER)) {
      assertEquals(List.of(), prepared(service));
      try (Connection connection = pools.get(service).getConnection()) { // HikariCP gives a thread its previous connection
        assertOutsideXa(connection);
      }
    }
    for (FaultyPool pool : pools.values()) {
      pool.setTargetDataSource(pool.pool);
      assertTrue(pool.isSpent(), "a fault has not happened");
      Await.equal(0, () -> pool.pool.getHikariPoolMXBean() == null ? 0 : pool.pool.getHikariPoolMXBean().getActiveConnections());
    }
    for (AutoCloseable resource : resources.reversed()) {
      resource.close();
    }
    JtaPoolsTest.closeInlinePools();
  }

  /** The server refuses a ROLLBACK inside XA. */
  private static void assertOutsideXa(Connection connection) throws SQLException {
    connection.unwrap(Connection.class).createStatement().execute("ROLLBACK");
  }

  private static JtaManager.Builder builder(String... services) {
    JtaManager.Builder builder = JtaManager.builder(() -> assent);
    List.of(services).forEach(service -> builder.database(service, pools.get(service)));
    return builder;
  }

  private void use(String... services) throws Exception {
    use(builder(services));
  }

  private void use(JtaManager.Builder builder) throws Exception {
    useUnprobed(builder);
    Await.equal(List.of(), () -> jta.probe().values().stream().filter(result -> result.problem() != null).toList());
    pools.values().forEach(pool -> pool.statements.clear());
  }

  private void useUnprobed(JtaManager.Builder builder) {
    if (jta != null) {
      jta.close();
    }
    jta = builder.build();
  }

  /** Gives a service a pool of one session until the test ends. {@code options} are appended to the driver's URL. */
  private HikariDataSource useOneSession(String service, String options) {
    HikariDataSource pool = database(service).pool(1);
    pool.setJdbcUrl(pool.getJdbcUrl() + options);
    resources.add(pool);
    pools.get(service).setTargetDataSource(pool);
    return pool;
  }

  private static Postgres database(String service) {
    return pools.get(service).database;
  }

  private Connection connect(String service) throws SQLException {
    Connection connection = DriverManager.getConnection(database(service).jdbcUrl());
    resources.add(connection);
    return connection;
  }

  private void sql(String service, String sql) throws SQLException {
    try (Connection connection = jta.dataSource(service).getConnection()) {
      Postgres.update(connection, sql);
    }
  }

  private String query(String service, String sql) throws SQLException {
    try (Connection connection = jta.dataSource(service).getConnection(); ResultSet row = connection.createStatement().executeQuery(sql)) {
      assertTrue(row.next());
      return row.getString(1);
    }
  }

  private void insert(String... services) throws SQLException {
    for (String service : services) {
      sql(service, "INSERT INTO item (id) VALUES (" + id + ")");
    }
  }

  /** Commits another row from another session, and returns its id. */
  private static int addRow(String service) throws SQLException {
    int row = IDS.incrementAndGet();
    database(service).query("INSERT INTO item (id) VALUES (" + row + ")");
    return row;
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

  private void rollsBack(String reason, Work work) throws SQLException {
    failure(RollbackException.class, reason, () -> commit(work));
    assertEquals(List.of(), stored());
  }

  /** Returns the databases that have this test's row. */
  private List<String> stored() throws SQLException {
    List<String> found = new ArrayList<>();
    for (String service : List.of(ORDERS, STOCK, LEDGER, POSTGRES, MARIA)) {
      if (!database(service).query("SELECT id FROM item WHERE id = " + id).isEmpty()) {
        found.add(service);
      }
    }
    return found;
  }

  /** Returns the XIDs, as SQL, that are prepared on a service's server. */
  private static List<String> prepared(String service) throws SQLException {
    List<String> xids = new ArrayList<>();
    try (Connection connection = DriverManager.getConnection(database(service).jdbcUrl())) {
      for (ResultSet row = connection.createStatement().executeQuery("XA RECOVER"); row.next(); ) {
        String data = row.getString("data");
        int split = row.getInt("gtrid_length");
        xids.add("'" + data.substring(0, split) + "','" + data.substring(split) + "'," + row.getLong("formatID"));
      }
    }
    return xids;
  }

  private static void endLedger(String verb) throws SQLException {
    database(LEDGER).query("XA " + verb + " " + prepared(LEDGER).getFirst());
  }

  /** Returns the first words of a service's statements, without the occasional search for routines. */
  private static List<String> steps(String service) {
    return pools.get(service).statements.stream().filter(sql -> !sql.contains("information_schema.routines"))
        .map(sql -> sql.replaceFirst("(?s)^(XA \\w+|\\w+).*?( ONE PHASE)?$", "$1$2")).toList();
  }

  @Test
  void firstMySqlDecidesAndTheOthersPrepare() throws Exception {
    commit(() -> insert(LEDGER, POSTGRES, STOCK, ORDERS));
    assertEquals(List.of(ORDERS, STOCK, LEDGER, POSTGRES), stored());
    assertEquals(List.of("INSERT", "CALL"), steps(ORDERS));
    for (String service : List.of(STOCK, LEDGER)) {
      assertEquals(List.of("XA START", "INSERT", "CALL", "XA END", "XA PREPARE", "XA COMMIT"), steps(service));
    }
    assertEquals(1, jta.count(Outcome.COMMITTED, true));
  }

  @Test
  void mariaDbDecidesForEveryMySql() throws Exception {
    use(ORDERS, LEDGER, MARIA);
    commit(() -> insert(ORDERS, LEDGER, MARIA));
    assertEquals(List.of(ORDERS, LEDGER, MARIA), stored());
    assertTrue(pools.get(ORDERS).hasRun("XA PREPARE"));
    assertTrue(pools.get(MARIA).hasRun(DECIDE));
  }

  @ParameterizedTest
  @ValueSource(strings = {LEDGER, POSTGRES})
  void unusedDeciderStillDecides(String other) throws Exception {
    commit(() -> insert(STOCK, other));
    assertEquals(List.of(STOCK, other), stored());
    assertEquals(List.of("CALL"), steps(ORDERS));
  }

  /** Holds every connection that the pool of orders can spare, as transactions do that wait for stock. Then runs the work. */
  private void withoutSpareDeciders(Work work) throws Exception {
    HikariDataSource pool = pools.get(ORDERS).pool;
    Await.equal(true, () -> pool.getHikariPoolMXBean().getActiveConnections() == 1 && takesTheReserve());
    try (Connection _ = pool.getConnection(); Connection _ = pool.getConnection(); Connection _ = pool.getConnection()) {
      work.run();
    }
  }

  /** Only the reserve serves a decision without a request to the pool. */
  private boolean takesTheReserve() throws Exception {
    FaultyPool orders = pools.get(ORDERS);
    orders.setTargetDataSource(new DelegatingDataSource(orders.pool) {
      @Override
      public Connection getConnection() throws SQLException {
        throw new SQLException("the pool is empty");
      }
    });
    try {
      commit(this::readStockAndLedger);
      return true;
    } catch (RollbackException _) {
      return false;
    } finally {
      orders.setTargetDataSource(orders.pool);
    }
  }

  private void readStockAndLedger() throws SQLException {
    query(STOCK, "SELECT 1");
    query(LEDGER, "SELECT 1");
  }

  /** Returns the session in which orders decides a transaction that has not used it. */
  private String decidingSession() throws Exception {
    List<String> session = new ArrayList<>();
    pools.get(ORDERS).before(DECIDE, connection -> session.add(String.valueOf(connection.unwrap(JdbcConnection.class).getId())));
    commit(this::readStockAndLedger);
    return session.getFirst();
  }

  @ParameterizedTest
  @ValueSource(strings = {LEDGER, POSTGRES})
  void unusedDeciderNeedsNoConnectionOfItsPool(String other) throws Exception {
    withoutSpareDeciders(() -> {
      pools.get(STOCK).before("XA PREPARE", DISCONNECT);
      rollsBack("the connection is lost", () -> insert(STOCK, other));
      List<FutureTask<String>> commits = new ArrayList<>();
      for (int i = 0; i < 8; i++) {
        commits.add(new FutureTask<>(() -> {
          commit(this::readStockAndLedger);
          return "";
        }));
        Thread.ofPlatform().start(commits.getLast());
      }
      commit(() -> {
        insert(STOCK, other);
        jta.operations().add(Operation.action("shop", "mail", "mail " + id).afterCommit());
      });
      for (FutureTask<String> commit : commits) {
        commit.get();
      }
    });
    assertEquals(List.of(STOCK, other), stored());
    Await.equal(true, () -> fixture.actions.contains("mail " + id));
  }

  @Test
  void brokenReserveIsReplaced() throws Exception {
    withoutSpareDeciders(() -> {
      database(ORDERS).query("KILL " + decidingSession());
      commit(this::readStockAndLedger);
    });
    withoutSpareDeciders(() -> {
      pools.get(ORDERS).before(DECIDE, DISCONNECT);
      rollsBack("the connection is lost", () -> insert(STOCK, LEDGER));
    });
    withoutSpareDeciders(() -> {
      pools.get(ORDERS).after(DECIDE, DISCONNECT);
      commit(() -> insert(STOCK, LEDGER));
    });
    assertEquals(List.of(STOCK, LEDGER), stored());
  }

  @Test
  void reserveIsRenewed() throws Exception {
    Await.equal(true, this::takesTheReserve);
    List<Connection> lent = new ArrayList<>();
    pools.get(ORDERS).before(DECIDE, lent::add);
    commit(this::readStockAndLedger);
    Await.equal(true, lent.getFirst()::isClosed);
    Await.equal(true, this::takesTheReserve);
  }

  @Test
  void poolOfOneKeepsNoReserveAndTheTimeoutEndsTheWait() throws Exception {
    jta.close();
    HikariDataSource pool = useOneSession(ORDERS, "");
    use(ORDERS, STOCK, LEDGER);
    try (Connection _ = pool.getConnection()) {
      jta.setTransactionTimeout(1);
      rollsBack("TRANSACTION_TIMEOUT", () -> insert(STOCK, LEDGER));
      jta.setTransactionTimeout(0);
    }
    commit(() -> insert(ORDERS));
    commit(() -> insert(STOCK, LEDGER));
    assertEquals(List.of(ORDERS, STOCK, LEDGER), stored());
  }

  @Test
  void twoDatabasesKeepNoReserve() throws Exception {
    use(ORDERS, STOCK);
    commit(() -> insert(STOCK, ORDERS));
    Await.equal(0, pools.get(ORDERS).pool.getHikariPoolMXBean()::getActiveConnections);
  }

  @Test
  void loneWriterCommitsInOnePhase() throws Exception {
    commit(() -> {
      insert(STOCK);
      query(POSTGRES, "SELECT 1");
    });
    assertEquals(List.of(STOCK), stored());
    assertEquals(List.of("XA START", "INSERT", "XA END", "XA COMMIT ONE PHASE"), steps(STOCK));
    assertEquals(List.of(), steps(ORDERS));
  }

  @Test
  void loneWriterNeedsNoCoordinator() throws Exception {
    useUnprobed(JtaManager.builder(() -> {
      throw new IllegalStateException("Assent is disabled");
    }).database(ORDERS, pools.get(ORDERS)).database(STOCK, pools.get(STOCK)));
    try (Log _ = new Log()) {
      rollsBack("PROBE_FAILED", () -> insert(STOCK, ORDERS));
      commit(() -> insert(STOCK));
    }
    assertEquals(List.of(STOCK), stored());
  }

  @Test
  void firstUseLearnsTheRoles() throws Exception {
    useOneSession(STOCK, "");
    useUnprobed(builder(ORDERS, STOCK));
    commit(() -> insert(STOCK, ORDERS));
    assertEquals(List.of(ORDERS, STOCK), stored());
  }

  @ParameterizedTest
  @CsvSource({"UNKNOWN_FIELD, xa, true", "UNKNOWN_FIELD, other, false", "INVALID_JSON, xa, false"})
  void probeAsksToUpgradeANodeThatLacksXa(String reason, String field, boolean upgrade) throws Exception {
    String cluster = URI.create(fixture.servers.coordinator.url() + "/v1/cluster").toURL().openConnection().getHeaderField(CLUSTER_HEADER);
    HttpServer node = Web.listen(0);
    resources.add(() -> node.stop(0));
    node.createContext("/", exchange -> {
      exchange.getResponseHeaders().set(CLUSTER_HEADER, cluster);
      Web.respond(exchange, exchange.getRequestURI().getPath().endsWith("/check") ? 400 : 200, """
          {"details":[{"domain":"assent","reason":"%s","metadata":{"field":"%s","hint":"remove it"}}]}""".formatted(reason, field));
    });
    Assent client = Assent.builder().endpoints(Web.url(node)).build();
    useUnprobed(JtaManager.builder(() -> client).database(ORDERS, pools.get(ORDERS)).database(STOCK, pools.get(STOCK)));
    try (Log _ = new Log()) {
      String problem = jta.probe().get(STOCK).problem();
      assertEquals(upgrade, problem.contains("upgrade all nodes"), problem);
      assertEquals(!upgrade, problem.contains("remove it"), problem);
    }
  }

  /** While the decider's kind is unknown, stock takes itself for the decider, and its probe does not cover XA. */
  @Test
  void deciderThatIsDownAtTheStartTakesOverLater() throws Exception {
    AtomicBoolean down = new AtomicBoolean(true);
    useUnprobed(JtaManager.builder(() -> assent).database(ORDERS, new DelegatingDataSource(pools.get(ORDERS)) {
      @Override
      public Connection getConnection() throws SQLException {
        if (down.get()) {
          throw new SQLException("the server is down", "08001");
        }
        return super.getConnection();
      }
    }).database(STOCK, pools.get(STOCK)));
    try (Log _ = new Log()) {
      jta.probe();
      failure(IllegalStateException.class, "stock had to prepare", () -> {
        throw assertThrows(RollbackException.class, () -> commit(() -> {
          insert(STOCK);
          down.set(false);
          insert(ORDERS);
        })).getCause();
      });
      rollsBack("repeat the transaction", () -> {
        insert(STOCK, ORDERS);
        jta.probe(); // too late for the XID
      });
    }
    commit(() -> insert(STOCK, ORDERS));
    assertEquals(List.of(ORDERS, STOCK), stored());
  }

  @ParameterizedTest
  @ValueSource(strings = {"stock", "stock ledger"})
  void messageCommitsWithTheBranches(String writers) throws Exception {
    commit(() -> {
      insert(writers.split(" "));
      jta.operations().add(Operation.action("shop", "mail", "mail " + id).afterCommit());
    });
    assertEquals(List.of(writers.split(" ")), stored());
    Await.equal(true, () -> fixture.actions.contains("mail " + id));
  }

  @ParameterizedTest
  @CsvSource({"before, guard_xa", "after, guard_xa", "before, XA END", "after, XA END", "before, XA PREPARE", "after, XA PREPARE"})
  void failureBeforeTheDecisionRollsBack(String when, String step) throws Exception {
    for (FaultyPool.Action fault : List.<FaultyPool.Action>of(DISCONNECT, _ -> {
      throw new SQLException("the session lives on", "HY000");
    })) {
      arm(LEDGER, when, step, fault);
      rollsBack("", () -> insert(ORDERS, STOCK, LEDGER));
      assertFalse(pools.get(ORDERS).hasRun(DECIDE));
      assertEquals(List.of(), prepared(LEDGER));
    }
  }

  private static void arm(String service, String when, String step, FaultyPool.Action fault) {
    if (when.equals("before")) {
      pools.get(service).before(step, fault);
    } else {
      pools.get(service).after(step, fault);
    }
  }

  @ParameterizedTest
  @CsvSource({"orders, after, decide_joint", "ledger, before, XA COMMIT", "ledger, after, XA COMMIT"})
  void failureAfterTheDecisionCommits(String service, String when, String step) throws Exception {
    arm(service, when, step, DISCONNECT);
    commit(() -> insert(ORDERS, STOCK, LEDGER));
    assertEquals(List.of(ORDERS, STOCK, LEDGER), stored());
    assertEquals(0, jta.branchesLeftToAgents());
  }

  @Test
  void lostDecisionRollsBack() throws Exception {
    pools.get(ORDERS).before(DECIDE, DISCONNECT);
    rollsBack("the connection is lost", () -> insert(ORDERS, LEDGER));
  }

  /** The same happens if the agent has committed the branch, and the clean-up has deleted the mark. */
  @Test
  void unknownXidDoesNotProveARollback() {
    pools.get(ORDERS).before(DECIDE, connection -> {
      endLedger("ROLLBACK");
      DISCONNECT.run(connection);
    });
    failure(SystemException.class, "OUTCOME_UNKNOWN", () -> commit(() -> insert(ORDERS, LEDGER)));
  }

  @Test
  void unknownXidAfterTheDecisionIsACommit() throws Exception {
    pools.get(ORDERS).after(DECIDE, _ -> endLedger("COMMIT"));
    commit(() -> insert(ORDERS, LEDGER));
    assertEquals(List.of(ORDERS, LEDGER), stored());
    assertEquals(0, jta.branchesLeftToAgents());
  }

  @Test
  void loneCommitIsUnknownOnlyOnceItIsSent() throws Exception {
    pools.get(STOCK).after("XA END", DISCONNECT);
    rollsBack("the connection is lost", () -> insert(STOCK));
    pools.get(STOCK).after("ONE PHASE", DISCONNECT);
    failure(SystemException.class, "OUTCOME_UNKNOWN", () -> commit(() -> insert(STOCK)));
    assertEquals(List.of(STOCK), stored());
  }

  @Test
  void agentRollsBackABranchThatStaysPrepared() throws Exception {
    pools.get(ORDERS).before(DECIDE, _ -> Await.equal(List.of(), () -> prepared(STOCK)));
    failure(SystemException.class, "the mark is too late", () -> commit(() -> insert(ORDERS, STOCK)));
    assertEquals(List.of(), stored());
  }

  @Test
  void commitDuringABackupIsLeftToTheAgent() throws Exception {
    useOneSession(LEDGER, "&sessionVariables=lock_wait_timeout=1");
    Connection backup = connect(LEDGER);
    pools.get(ORDERS).after(DECIDE, _ -> Postgres.update(backup, "FLUSH TABLES WITH READ LOCK"));
    try (Log log = new Log()) {
      commit(() -> insert(ORDERS, LEDGER));
      assertEquals(1, log.count("such as a backup's"));
    } finally {
      backup.close();
    }
    assertEquals(1, steps(LEDGER).stream().filter("XA COMMIT"::equals).count());
    assertEquals(1, jta.branchesLeftToAgents());
    Await.equal(List.of(ORDERS, LEDGER), this::stored);
  }

  @Test
  void retryEndsNothingOnAReplica() throws Exception {
    pools.get(LEDGER).before("XA COMMIT", connection -> {
      database(LEDGER).query("SET GLOBAL read_only = ON");
      DISCONNECT.run(connection);
    });
    try (Log log = new Log()) {
      commit(() -> insert(ORDERS, LEDGER));
      assertEquals(1, log.count("read-only server"));
      assertEquals(1, prepared(LEDGER).size());
    } finally {
      database(LEDGER).query("SET GLOBAL read_only = OFF");
    }
    Await.equal(List.of(ORDERS, LEDGER), this::stored);
  }

  @Test
  void branchThatWouldStayAttachedIsRefused() throws Exception {
    useOneSession(STOCK, "&sessionVariables=xa_detach_on_prepare=OFF");
    rollsBack("xa_detach_on_prepare", () -> insert(ORDERS, STOCK));
  }

  @Test
  void renamedCopyOnTheSameServerFailsItsProbe() throws Exception {
    String original = database(STOCK).uri().getPath().substring(1);
    Postgres copy = database(STOCK).database(original + "_copy");
    database(STOCK).query("CREATE DATABASE " + original + "_copy");
    resources.add(() -> copy.query("DROP DATABASE " + original + "_copy"));
    for (String table : database(STOCK).query("SHOW TABLES")) {
      copy.query("CREATE TABLE " + table + " AS SELECT * FROM " + original + "." + table);
    }
    try (Connection connection = DriverManager.getConnection(database(STOCK).jdbcUrl())) {
      for (String procedure : List.of("assent_v1_guard_xa", "assent_v1_probe_xa")) {
        ResultSet row = connection.createStatement().executeQuery("SHOW CREATE PROCEDURE " + procedure);
        row.next();
        copy.query(row.getString("Create Procedure"));
      }
    }
    HikariDataSource pool = copy.pool(2);
    resources.add(pool);
    useUnprobed(builder(ORDERS).database(STOCK, pool));
    try (Log _ = new Log()) {
      rollsBack("this is not the database of the service", () -> insert(STOCK, ORDERS));
    }
    assertEquals(List.of(), copy.query("SELECT id FROM item WHERE id = " + id));
  }

  @Test
  void branchCommitsFromAnotherSchema() throws Exception {
    useOneSession(STOCK, "");
    commit(() -> {
      insert(ORDERS, STOCK);
      jta.dataSource(STOCK).getConnection().setCatalog("mysql");
    });
    assertEquals(List.of(ORDERS, STOCK), stored());
  }

  /** Makes the thread's transaction the victim of a deadlock at stock, and ignores the error. */
  private void swallowDeadlock() throws Exception {
    int mine = addRow(STOCK);
    int theirs = addRow(STOCK);
    try (Connection other = DriverManager.getConnection(database(STOCK).jdbcUrl())) {
      other.setAutoCommit(false);
      for (int i = 0; i < 20; i++) { // the server rolls back the smaller transaction
        Postgres.update(other, "UPDATE item SET n = n + 1 WHERE id = " + theirs);
      }
      sql(STOCK, "UPDATE item SET n = 1 WHERE id = " + mine);
      FutureTask<Integer> winner = new FutureTask<>(() -> Postgres.update(other, "UPDATE item SET n = 2 WHERE id = " + mine));
      Thread.ofPlatform().start(winner);
      assertEquals("40001", assertThrows(SQLException.class, () -> sql(STOCK, "UPDATE item SET n = 1 WHERE id = " + theirs)).getSQLState());
      assertEquals(1, winner.get());
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"stock", "stock orders"})
  void swallowedDeadlockRollsBack(String writers) throws Exception {
    rollsBack("XA", () -> {
      insert(writers.split(" "));
      swallowDeadlock();
      assertThrows(SQLException.class, () -> insert(STOCK));
    });
  }

  @ParameterizedTest
  @ValueSource(strings = {"autoReconnect", "autoReconnectForPools"})
  void reconnectingDriverCommitsNothing(String option) throws Exception {
    HikariDataSource pool = useOneSession(STOCK, "&autoReconnect=true&" + option + "=true");
    rollsBack("", () -> {
      insert(ORDERS);
      Connection driver = jta.dataSource(STOCK).getConnection()
          .unwrap(JdbcConnection.class); // HikariCP would evict the connection at its first error
      database(STOCK).query("KILL " + query(STOCK, "SELECT CONNECTION_ID()"));
      for (int attempt = 0; attempt < 3; attempt++) {
        try {
          Postgres.update(driver, "INSERT INTO item (id) VALUES (" + id + ")");
        } catch (SQLException e) {
          assertNotEquals("42", e.getSQLState().substring(0, 2), e::toString);
        }
      }
    });
    assertEquals(0, pool.getHikariPoolMXBean().getActiveConnections());
  }

  private void createProcedure(String body) throws Exception {
    database(LEDGER).query("CREATE PROCEDURE work() " + body);
    resources.add(() -> database(LEDGER).query("DROP PROCEDURE work"));
    use(ORDERS, LEDGER); // a manager remembers for a second that it has found no routine
  }

  @Test
  void hiddenCommitIsAnError() throws Exception {
    createProcedure("COMMIT");
    jta.begin();
    insert(ORDERS, LEDGER);
    failure(SQLException.class, "XAER_RMFAIL", () -> sql(LEDGER, "CALL work()"));
    failure(SQLException.class, "XAER_RMFAIL", () -> jta.dataSource(LEDGER).getConnection().unwrap(Connection.class).commit());
    failure(SQLException.class, "TRANSACTION_CONTROL", () -> sql(LEDGER, "TRUNCATE item"));
    failure(SQLException.class, "TRANSACTION_CONTROL", () -> jta.dataSource(LEDGER).getConnection().setSavepoint());
    jta.rollback();
    assertEquals(List.of(), stored());
  }

  @ParameterizedTest
  @ValueSource(strings = {"ledger", "ledger orders"})
  void procedureCannotSwallowTheErrorOfXa(String writers) throws Exception {
    createProcedure("BEGIN DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN END; START TRANSACTION; UPDATE item SET n = 1; COMMIT; END");
    rollsBack("which an XA transaction rejects", () -> {
      insert(writers.split(" "));
      sql(LEDGER, "CALL work()");
    });
  }

  /** A transaction that locks a row and then reads others must see what the lock's previous holder has committed. */
  @Test
  void searchForRoutinesTakesNoSnapshot() throws Exception {
    createProcedure("INSERT INTO item (id) VALUES (" + id + ")");
    commit(() -> {
      insert(ORDERS);
      jta.dataSource(LEDGER).getConnection().close();
      assertEquals("1", query(LEDGER, "SELECT count(*) FROM item WHERE id = " + addRow(LEDGER)));
      sql(LEDGER, "CALL work()");
    });
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void temporaryTablesWorkOnlyInTheDecider() throws Exception {
    commit(() -> {
      insert(ORDERS, STOCK);
      sql(ORDERS, "CREATE TEMPORARY TABLE scratch (n int)");
      sql(ORDERS, "DROP TEMPORARY TABLE scratch");
      failure(SQLException.class, "Temporary tables cannot be accessed", () -> sql(STOCK, "CREATE TEMPORARY TABLE scratch (n int)"));
    });
    assertEquals(List.of(ORDERS, STOCK), stored());
  }

  @Test
  void savepointsWorkAsSql() throws Exception {
    commit(() -> {
      insert(ORDERS, LEDGER);
      sql(STOCK, "SAVEPOINT s");
      insert(STOCK);
      sql(STOCK, "ROLLBACK TO s");
      assertThrows(SQLException.class, () -> insert(LEDGER)); // a duplicate undoes only its statement
    });
    assertEquals(List.of(ORDERS, LEDGER), stored());
  }

  @Test
  void branchWithoutWritesKeepsItsLocksUntilTheDecision() throws Exception {
    String lock = "SELECT id FROM item WHERE id = " + addRow(STOCK) + " FOR UPDATE NOWAIT";
    AtomicInteger error = new AtomicInteger();
    pools.get(ORDERS).before(DECIDE, _ -> error.set(assertThrows(SQLException.class, () -> database(STOCK).query(lock)).getErrorCode()));
    commit(() -> {
      query(STOCK, lock);
      insert(ORDERS);
    });
    assertEquals(LOCK_NOWAIT, error.get());
    assertEquals(1, database(STOCK).query(lock).size());
  }

  @Test
  void readOnlyConnectionTakesPartAndKeepsItsLocks() throws Exception {
    useOneSession(STOCK, "");
    String lock = "SELECT id FROM item WHERE id = " + addRow(STOCK) + " FOR UPDATE NOWAIT";
    AtomicInteger error = new AtomicInteger();
    pools.get(ORDERS).before(DECIDE, _ -> error.set(assertThrows(SQLException.class, () -> database(STOCK).query(lock)).getErrorCode()));
    pools.get(STOCK).before("XA END", connection -> assertTrue(connection.isReadOnly()));
    commit(() -> {
      jta.dataSource(STOCK).getConnection().setReadOnly(true);
      query(STOCK, lock);
      insert(ORDERS);
    });
    assertEquals(List.of(ORDERS), stored());
    assertEquals(LOCK_NOWAIT, error.get());
  }

  @Test
  void branchThatBeginsReadOnlyNamesTheCause() throws Exception {
    useOneSession(STOCK, "").setReadOnly(true);
    rollsBack("stock has begun on a read-only connection", () -> {
      query(STOCK, "SELECT count(*) FROM item");
      insert(ORDERS);
    });
  }

  private boolean stockSeesLaterCommits() throws SQLException {
    String before = query(STOCK, "SELECT count(*) FROM item");
    addRow(STOCK);
    return !query(STOCK, "SELECT count(*) FROM item").equals(before);
  }

  @Test
  void isolationLevelAppliesToOneTransaction() throws Exception {
    useOneSession(STOCK, "&useLocalTransactionState=true&useLocalSessionState=true");
    commit(() -> {
      jta.setIsolationLevel(TRANSACTION_SERIALIZABLE);
      insert(ORDERS, STOCK);
    });
    assertEquals(List.of(ORDERS, STOCK), stored());
    commit(() -> {
      jta.setIsolationLevel(TRANSACTION_READ_COMMITTED);
      assertTrue(stockSeesLaterCommits());
    });
    commit(() -> {
      jta.setIsolationLevel(TRANSACTION_READ_COMMITTED);
      sql(STOCK, "SELECT 1");
    });
    commit(() -> assertFalse(stockSeesLaterCommits()));
  }

  @Test
  void connectionsLevelIsAppliedOrRefused() throws Exception {
    commit(() -> {
      Connection connection = jta.dataSource(STOCK).getConnection();
      connection.setTransactionIsolation(TRANSACTION_READ_COMMITTED);
      insert(ORDERS, STOCK);
      assertTrue(stockSeesLaterCommits());
      connection.setTransactionIsolation(TRANSACTION_READ_COMMITTED);
      failure(SQLException.class, "TRANSACTION_CONTROL", () -> connection.setTransactionIsolation(TRANSACTION_SERIALIZABLE));
    });
    assertEquals(List.of(ORDERS, STOCK), stored());
  }

  @Test
  void timeoutEndsAWaitingBranch() throws Exception {
    int row = addRow(STOCK);
    Connection holder = connect(STOCK);
    holder.setAutoCommit(false);
    Postgres.update(holder, "UPDATE item SET n = 1 WHERE id = " + row);
    jta.setTransactionTimeout(1);
    rollsBack("TRANSACTION_TIMEOUT", () -> failure(SQLException.class, "TRANSACTION_TIMEOUT", () -> {
      insert(ORDERS, STOCK);
      sql(STOCK, "UPDATE item SET n = 2 WHERE id = " + row);
    }));
    jta.setTransactionTimeout(0);
    commit(() -> insert(ORDERS, STOCK)); // which needs the same locks
  }

  @Test
  void timeoutAfterThePrepareRollsBack() throws Exception {
    pools.get(LEDGER).after("XA PREPARE", connection -> Await.equal(true, connection::isClosed));
    jta.setTransactionTimeout(3);
    rollsBack("TRANSACTION_TIMEOUT", () -> insert(ORDERS, LEDGER));
  }

  @ParameterizedTest
  @MethodSource("io.github.assenttx.integration.JtaPoolsTest#pools")
  void noPoolLendsASessionInsideXa(Function<Postgres, DataSource> kind) throws Exception {
    DataSource orders = belowSpringsProxy(kind.apply(database(ORDERS)));
    DataSource stock = belowSpringsProxy(kind.apply(database(STOCK)));
    for (DataSource pool : List.of(orders, stock)) {
      if (pool instanceof AutoCloseable closeable) {
        resources.add(closeable);
      }
    }
    use(JtaManager.builder(() -> assent).database(ORDERS, orders).database(STOCK, stock));
    rollsBack("rollback-only", () -> {
      insert(ORDERS, STOCK);
      jta.setRollbackOnly();
    });
    assertSessionsAreClean(stock);
    rollsBack("XA", () -> {
      insert(ORDERS, STOCK);
      swallowDeadlock();
    });
    assertSessionsAreClean(stock);
    commit(() -> sql(STOCK, "UPDATE item SET n = 3 WHERE id = " + addRow(STOCK)));
    commit(() -> insert(ORDERS, STOCK));
    assertEquals(List.of(ORDERS, STOCK), stored());
    assertSessionsAreClean(stock);
  }

  /** The starter does the same. */
  private static DataSource belowSpringsProxy(DataSource source) {
    return source instanceof TransactionAwareDataSourceProxy aware ? aware.getTargetDataSource() : source;
  }

  private static void assertSessionsAreClean(DataSource pool) throws SQLException {
    try (Connection first = pool.getConnection(); Connection second = pool.getConnection()) {
      for (Connection connection : List.of(first, second)) {
        assertTrue(connection.getAutoCommit());
        assertOutsideXa(connection);
      }
    }
  }

  @Test
  void poolKeepsItsAutocommitOff() throws Exception {
    use(ORDERS, STOCK); // without a reserve, which would take the only session
    for (String service : List.of(ORDERS, STOCK)) {
      useOneSession(service, "").setAutoCommit(false);
    }
    commit(() -> insert(ORDERS, STOCK));
    assertEquals(List.of(ORDERS, STOCK), stored());
    assertEquals("0", query(STOCK, "SELECT @@autocommit"));
  }
}
