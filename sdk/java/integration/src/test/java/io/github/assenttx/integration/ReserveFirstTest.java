package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import com.mysql.cj.jdbc.JdbcConnection;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.Listener;
import io.github.assenttx.Lock;
import io.github.assenttx.Operation;
import io.github.assenttx.Operations;
import io.github.assenttx.Participant;
import io.github.assenttx.Recorder;
import io.github.assenttx.Refusal;
import io.github.assenttx.Registration;
import io.github.assenttx.RejectedException;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.ResultsOmittedException;
import io.github.assenttx.Transaction;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentCustomizer;
import io.github.assenttx.spring.LocalCommits;
import io.github.assenttx.spring.ReserveFirstTemplate;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.postgresql.jdbc.PgConnection;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests orders that reserve first, with a real coordinator and agents. Each order debits the account with its number. */
@Timeout(300)
class ReserveFirstTest {
  /** With these timeouts, only the SDK's own request can cancel an operation before the test ends. */
  private static final TxOptions PATIENT = TxOptions.defaults().timeout(Duration.ofMinutes(10)).idleTimeout(Duration.ofMinutes(10));
  private static final Work NEVER = (db, reserved) -> fail("the function has run");
  private static final Consumer<Transaction> READ = transaction -> transaction.branches().getFirst().results();
  private static final List<Placement> PLACEMENTS = List.of(Shop::reserveAndUse, Shop::commitAndUse);
  private static final int REFUSED = -1;
  private static final String MARIADB_NAME = "java_" + UUID.randomUUID().toString().replace("-", "");
  /** The payloads of the delivered messages. */
  private static final List<Integer> EVENTS = new CopyOnWriteArrayList<>();

  private static Servers servers;
  private static Postgres mariadb;
  private static Postgres bank;
  private static HikariDataSource bankPool;
  private static Listener listener;
  private static Registration registration;

  @AutoClose("shutdownNow")
  private final ExecutorService threads = Executors.newCachedThreadPool();

  enum Adapter { JDBC, SPRING, JPA }

  record Debit(String op, int account) {}

  interface Work {
    void run(Connection db, Transaction reserved) throws Exception;
  }

  /** Stores order 1 with its operation, and passes the transaction to {@code use} before the COMMIT. */
  interface Placement {
    void place(Shop shop, Operation operation, Consumer<Transaction> use) throws Exception;
  }

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("CREATE TABLE line (n int PRIMARY KEY)");
    Postgres server = Postgres.fromVariable(SavepointsTest.MARIADB);
    server.query("CREATE DATABASE " + MARIADB_NAME);
    mariadb = server.database(MARIADB_NAME);
    mariadb.query("CREATE TABLE line (n int PRIMARY KEY)");
    servers.coordinator.startAgent("maria", mariadb.uri().toString());
    bank = servers.createDatabase("CREATE TABLE debit (account int CHECK (account >= 0))");
    bankPool = bank.pool(6);
    Participant participant = Participant.builder("bank", Database.of(bankPool))
        .operationWithResult("debit", Debit.class, (call, debit) -> {
          Postgres.update(call.db(), "INSERT INTO debit VALUES (?)", debit.account());
          return 100 + debit.account();
        }, Lock.exclusive("account/{account}"))
        .operationWithResult("report", Debit.class, (call, debit) -> {
          Postgres.update(call.db(), "INSERT INTO debit VALUES (?)", debit.account());
          return "x".repeat(600_000); // more than a participant stores
        })
        .action("notify", Integer.class, (call, event) -> EVENTS.add(event)).build();
    listener = participant.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
    registration = participant.register(servers.coordinator.client().build(), listener.url());
  }

  @AfterAll
  static void stop() throws Exception {
    for (AutoCloseable resource : new AutoCloseable[] {registration, listener, bankPool, servers}) {
      if (resource != null) {
        resource.close();
      }
    }
    Postgres.fromVariable(SavepointsTest.MARIADB).query("DROP DATABASE IF EXISTS " + MARIADB_NAME);
  }

  /** One application with a pool of two connections. */
  private static final class Shop implements AutoCloseable {
    final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    final InterruptingClient http = new InterruptingClient();
    /** How often the application has asked the pool for a connection. */
    final AtomicInteger borrowed = new AtomicInteger();
    final Adapter adapter;
    final String service;
    final Postgres database;
    final HikariDataSource pool;
    final DataSource source;
    final PlatformTransactionManager manager;
    /** Runs before each wait for the pool. */
    volatile Runnable beforeBorrow = () -> {};

    Shop(Adapter adapter) throws SQLException {
      this(adapter, "shop-db", Map.of(), null);
    }

    Shop(Adapter adapter, String service, Map<String, Object> settings, Recorder recorder) throws SQLException {
      this.adapter = adapter;
      this.service = service;
      database = service.equals("maria") ? mariadb : servers.database;
      pool = database.pool(2);
      pool.setConnectionTimeout(0); // for ever
      DataSource counted = new DelegatingDataSource(pool) {
        @Override
        public Connection getConnection() throws SQLException {
          borrowed.incrementAndGet();
          beforeBorrow.run();
          return super.getConnection();
        }
      };
      source = settings.containsKey("lazy") ? new LazyConnectionDataSourceProxy(counted) : counted;
      manager = SavepointsTest.manager(database == mariadb ? SavepointsTest.MARIADB : SavepointsTest.POSTGRES, adapter == Adapter.JPA)
          .apply(source);
      context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", settings));
      context.getEnvironment().getPropertySources().addFirst(
          new MapPropertySource("servers", Map.of("assent.decided-by", service, "assent.endpoints", servers.coordinator.url())));
      context.getBeanFactory().registerSingleton("source", source);
      context.getBeanFactory().registerSingleton("manager", manager);
      context.registerBean(AssentCustomizer.class, () -> recorder == null ? http : builder -> builder.recorder(recorder));
      context.register(AssentAutoConfiguration.class);
      context.refresh();
      clear();
    }

    void clear() throws SQLException {
      database.query("DELETE FROM line");
      bank.query("DELETE FROM debit");
    }

    Assent assent() {
      return context.getBean(Assent.class);
    }

    ReserveFirstTemplate template() {
      return context.getBean(ReserveFirstTemplate.class);
    }

    int connectionsInUse() {
      return pool.getHikariPoolMXBean().getActiveConnections();
    }

    /** Returns the id of the transaction. */
    String order(TxOptions options, int number, Work work) throws Exception {
      return reserve(options, debit(number), work);
    }

    String reserve(TxOptions options, List<Operation> operations, Work work) throws Exception {
      if (adapter == Adapter.JDBC) {
        return assent().reserveFirst(service, source, options, operations, (db, reserved) -> {
          work.run(db, reserved);
          return reserved.id();
        });
      }
      return template().execute(options, operations, (status, reserved) -> {
        Connection db = DataSourceUtils.getConnection(source);
        try {
          work.run(db, reserved);
        } finally {
          DataSourceUtils.releaseConnection(db, source);
        }
        return reserved.id();
      });
    }

    String order(int number) throws Exception {
      return order(PATIENT, number, (db, reserved) -> insert(db, number));
    }

    void reserveAndUse(Operation operation, Consumer<Transaction> use) throws Exception {
      reserve(PATIENT, List.of(operation), (db, reserved) -> {
        insert(db, 1);
        use.accept(reserved);
      });
    }

    void commitAndUse(Operation operation, Consumer<Transaction> use) throws Exception {
      if (adapter == Adapter.JDBC) {
        assent().commit(service, source, (db, added) -> {
          insert(db, 1);
          added.add(operation);
          added.beforeCommit(use::accept);
          return null;
        });
        return;
      }
      LocalCommits commits = context.getBean(LocalCommits.class);
      new TransactionTemplate(manager).executeWithoutResult(status -> {
        new JdbcTemplate(source).update("INSERT INTO line VALUES (1)");
        commits.add(operation);
        commits.beforeCommit(use::accept);
      });
    }

    void add(Operation operation) throws SQLException {
      if (adapter == Adapter.JDBC) {
        Operations.current().add(operation);
      } else {
        context.getBean(LocalCommits.class).add(operation);
      }
    }

    List<Integer> stored() throws SQLException {
      return database.query("SELECT n FROM line ORDER BY 1").stream().map(Integer::valueOf).toList();
    }

    /** Asserts that exactly these orders are stored and paid, and that nothing else is held. */
    void audit(Integer... numbers) throws Exception {
      assertEquals(List.of(numbers), paid());
      assertEquals(List.of(numbers), stored());
      assertEquals(0, connectionsInUse());
    }

    @Override
    public void close() {
      context.close();
      pool.close();
    }
  }

  private static List<Operation> debit(int account) {
    return List.of(Operation.of("bank", new Debit("debit", account)));
  }

  private static void insert(Connection db, int number) throws SQLException {
    Postgres.update(db, "INSERT INTO line VALUES (?)", number);
  }

  private static int undecided() throws SQLException {
    return bank.query("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()").size();
  }

  private static List<Integer> paid() throws Exception {
    Await.equal(0, ReserveFirstTest::undecided);
    return bank.query("SELECT account FROM debit ORDER BY 1").stream().map(Integer::valueOf).toList();
  }

  @ParameterizedTest
  @CsvSource({"shop-db,JDBC", "shop-db,SPRING", "shop-db,JPA", "maria,JDBC", "maria,SPRING", "maria,JPA"})
  void sharedScenarios(String service, Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter, service, Map.of(), null)) {
      List<Scenario> scenarios = Scenario.select("reserve_first.txt", service.equals("maria") ? "mysql" : "postgres");
      assertFalse(scenarios.isEmpty());
      assertAll(scenarios.stream().map(scenario -> () -> check(shop, scenario)));
    }
  }

  @ParameterizedTest
  @CsvSource({"shop-db,JDBC", "shop-db,SPRING", "shop-db,JPA", "maria,JDBC", "maria,SPRING", "maria,JPA"})
  void messagesFollowTheCommitsAndNotTheSubmissions(String service, Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter, service, Map.of(), null)) {
      EVENTS.clear();
      shop.database.query("INSERT INTO line VALUES (0)");
      shop.reserve(PATIENT, event(1), (db, reserved) -> {
        threads.submit(() -> shop.reserve(PATIENT, event(2), (other, later) -> appendDigit(other, 2))).get();
        appendDigit(db, 1);
      });
      assertEquals(List.of(21), shop.stored());
      Await.equal(2, EVENTS::size);
      assertEquals(List.of(2, 1), EVENTS);
    }
  }

  @Test
  void orderRequestAfterTheCheckCommitsNothing() throws Exception {
    try (Shop shop = new Shop(Adapter.JDBC)) {
      failure(AbortedException.class, "IDLE_TIMEOUT", () -> shop.reserve(PATIENT, event(1), (db, reserved) -> {
        insert(db, 1);
        shop.assent().rollback(reserved.id()); // runs the check, as the idle timeout does
      }));
      shop.audit();
    }
  }

  @ParameterizedTest
  @EnumSource(names = {"JDBC", "SPRING"})
  void recorderAcceptsAnOrderKey(Adapter adapter) throws Exception {
    Recorder recorder = new Recorder();
    try (Shop shop = new Shop(adapter, "shop-db", Map.of(), recorder)) {
      shop.reserve(PATIENT, event(1), (db, reserved) -> insert(db, 1));
      assertEquals(List.of(1), shop.stored());
      assertEquals(1, recorder.submissions().size());
    }
  }

  @ParameterizedTest
  @EnumSource
  void readingOmittedResultsRollsBack(Adapter adapter) throws Exception {
    Operation report = Operation.of("bank", new Debit("report", 1));
    try (Shop shop = new Shop(adapter)) {
      for (Placement placement : PLACEMENTS) {
        shop.clear();
        assertFalse(assertThrows(ResultsOmittedException.class, () -> placement.place(shop, report, READ)).committed());
        shop.audit();
        placement.place(shop, report, transaction -> assertTrue(transaction.toString().contains("<omitted>")));
        shop.audit(1);
      }
    }
  }

  @ParameterizedTest
  @EnumSource
  void recorderOmitsTheNextResults(Adapter adapter) throws Exception {
    Recorder recorder = new Recorder();
    try (Shop shop = new Shop(adapter, "shop-db", Map.of(), recorder)) {
      for (Placement placement : PLACEMENTS) {
        shop.clear();
        recorder.omitNextResults("bank");
        assertThrows(ResultsOmittedException.class, () -> placement.place(shop, debit(1).getFirst(), READ));
        assertEquals(List.of(), shop.stored());
        placement.place(shop, debit(1).getFirst(), READ);
        assertEquals(List.of(1), shop.stored());
      }
      assertEquals(2, recorder.submissions().size());
    }
  }

  private static List<Operation> event(int number) {
    return List.of(Operation.action("bank", "notify", number).inOrder("line"));
  }

  private static void appendDigit(Connection db, int digit) throws SQLException {
    Postgres.update(db, "UPDATE line SET n = 10 * n + ?", digit);
  }

  private static void check(Shop shop, Scenario scenario) throws Exception {
    shop.clear();
    String outcome = "stored";
    try {
      shop.order(PATIENT, 7, (db, reserved) -> perform(shop, db, scenario.steps().iterator()));
    } catch (SQLException | RuntimeException e) {
      boolean addition = e instanceof IllegalStateException && e.getMessage().contains("already submitted");
      outcome = addition || SavepointsTest.sqlState(e).equals("AS011") ? "rejected" : "failed";
    }
    assertEquals(scenario.outcome(), outcome, scenario.name());
    assertEquals(outcome.equals("stored") ? List.of(7) : List.of(), paid(), scenario.name());
    if (!scenario.commitsEarly()) {
      assertEquals(scenario.rows(), shop.stored(), scenario.name());
    }
  }

  /** Runs the steps up to the end of the nested transaction, and returns whether that is to be undone. */
  private static boolean perform(Shop shop, Connection db, Iterator<String> steps) throws SQLException {
    while (steps.hasNext()) {
      String step = steps.next();
      String rest = step.substring(step.indexOf(' ') + 1);
      switch (step.split(" ")[0]) {
        case "keep", "undo" -> {
          return step.equals("undo");
        }
        case "nest" -> {
          Savepoint savepoint = db.setSavepoint();
          if (perform(shop, db, steps)) {
            db.rollback(savepoint);
          }
          db.releaseSavepoint(savepoint);
        }
        case "insert" -> insert(db, Integer.parseInt(rest));
        case "pay" -> failure(IllegalStateException.class, "use Assent.commit", () -> shop.add(debit(Integer.parseInt(rest)).get(0)));
        case "fail" -> assertThrows(SQLException.class, () -> Postgres.update(db, "SELECT missing"));
        case "hidden" -> Postgres.update(db, rest);
        default -> Postgres.update(db, step);
      }
    }
    return false;
  }

  @ParameterizedTest
  @EnumSource
  void connectionIsHeldOnlyForTheFunctionAndNotForARefusalOrADuplicate(Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter)) {
      shop.order(1);
      List<Integer> held = new CopyOnWriteArrayList<>();
      shop.http.observer = request -> held.add(shop.connectionsInUse());
      TxOptions keyed = PATIENT.idempotencyKey("held/" + adapter);
      shop.order(keyed, 2, (db, reserved) -> insert(db, Integer.parseInt(reserved.branches().get(0).results().get(0).toString()) - 100));
      shop.borrowed.set(0);
      assertThrows(ReplayedException.class, () -> shop.order(keyed, 2, NEVER));
      failure(AbortedException.class, "VOTED_NO", () -> shop.order(PATIENT, REFUSED, NEVER));
      assertEquals(0, shop.borrowed.get());
      assertEquals(List.of(0), held.stream().distinct().toList());
      shop.audit(1, 2);
    }
  }

  @Test
  void duplicateOfAnUndecidedCallWaitsForItsOutcome() throws Exception {
    try (Shop shop = new Shop(Adapter.JDBC)) {
      TxOptions keyed = PATIENT.idempotencyKey("double click");
      AtomicInteger requests = new AtomicInteger();
      List<Future<?>> duplicate = new ArrayList<>();
      shop.order(keyed, 1, (db, reserved) -> {
        insert(db, 1);
        shop.http.observer = request -> requests.incrementAndGet();
        duplicate.add(threads.submit(() -> assertThrows(ReplayedException.class, () -> shop.order(keyed, 1, NEVER))));
        Await.equal(true, () -> requests.get() > 0);
      });
      duplicate.get(0).get();
      shop.audit(1);
    }
  }

  @ParameterizedTest
  @EnumSource
  void failureOfTheFunctionCancelsAtOnceAndReachesTheCaller(Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter)) {
      IOException checked = new IOException("out of paper");
      assertSame(checked, assertThrows(IOException.class, () -> shop.order(PATIENT, 1, (db, reserved) -> {
        insert(db, 1);
        throw checked;
      })));
      assertThrows(StackOverflowError.class, () -> shop.order(PATIENT, 2, (db, reserved) -> {
        Postgres.update(db, "INSERT INTO line VALUES (2)");
        assertThrows(SQLException.class, () -> Postgres.update(db, "SELECT pg_terminate_backend(pg_backend_pid())"));
        throw new StackOverflowError();
      }));
      failure(Exception.class, "not the pool, and that its write matched a row", () -> shop.order(PATIENT, 3, (db, reserved) -> {}));
      shop.audit();
    }
  }

  @ParameterizedTest
  @EnumSource
  void misuseSubmitsNothing(Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter)) {
      shop.order(PATIENT, 1, (db, reserved) -> {
        failure(IllegalStateException.class, "cannot run inside another", () -> shop.order(2));
        insert(db, 1);
      });
      shop.assent().commit("shop-db", shop.pool,
          (db, operations) -> failure(IllegalStateException.class, "Operations.add", () -> shop.order(3)));
      failure(IllegalArgumentException.class, "idempotency key", () -> shop.order(PATIENT.id(shop.assent().newId()), 4, NEVER));
      failure(IllegalArgumentException.class, "at least one", () -> shop.template().execute(PATIENT, List.of(), (status, reserved) -> 5));
      failure(IllegalArgumentException.class, "at least 1", () -> Assent.builder().reserveFirstLimit(0));
      shop.audit(1);
    }
  }

  @ParameterizedTest
  @CsvSource({"shop-db,JDBC,READ_COMMITTED", "shop-db,SPRING,REPEATABLE_READ", "maria,JDBC,REPEATABLE_READ"})
  void functionThatOutlastsTheIdleTimeoutIsToldSo(String service, Adapter adapter, Database.Isolation level) throws Exception {
    try (Shop shop = new Shop(adapter, service, Map.of(), null)) {
      shop.order(1);
      Await.equal(true, () -> { // on a busy machine, the time may pass before the function has begun
        AbortedException late = assertThrows(AbortedException.class,
            () -> shop.order(PATIENT.idleTimeout(Duration.ofMillis(300)).isolation(level), 2, (db, reserved) -> {
              insert(db, 2);
              Await.equal(true, () -> shop.assent().get(reserved.id()).isAborted());
            }));
        return late.reason().equals("IDLE_TIMEOUT") && late.getMessage().contains("idle timeout of 300 ms");
      });
      shop.audit(1);
    }
  }

  @ParameterizedTest
  @CsvSource({"shop-db,JDBC", "shop-db,SPRING", "shop-db,JPA", "maria,JDBC"})
  void functionThatHangsLosesItsConnection(String service, Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter, service, Map.of(), null)) {
      shop.order(1);
      try (Connection last = shop.pool.getConnection()) {
        Await.equal("IDLE_TIMEOUT", // on a busy machine, the time may pass before the function has begun
            () -> assertThrows(AbortedException.class, () -> shop.order(PATIENT.idleTimeout(Duration.ofMillis(300)), 2, (db, reserved) -> {
              insert(db, 2);
              shop.pool.getConnection().close(); // needs the function's own place in the pool
              insert(db, 3);
            })).reason());
      }
      shop.order(2);
      shop.audit(1, 2);
    }
  }

  @Test
  void callbackThatHangsLosesItsStatementAndItsHandle() throws Exception {
    try (Shop shop = new Shop(Adapter.JDBC)) {
      List<Connection> handles = new ArrayList<>();
      failure(AbortedException.class, "IDLE_TIMEOUT", () -> shop.assent().commit("shop-db", shop.pool, (db, operations) -> {
        insert(db, 1);
        operations.add(PATIENT.idleTimeout(Duration.ofMillis(300)), debit(1).get(0));
        operations.beforeCommit(reserved -> Postgres.update(db, "SELECT pg_sleep(600)"));
        return handles.add(db);
      }));
      failure(SQLException.class, "the function has ended", () -> insert(handles.get(0), 2));

      JdbcTemplate sql = new JdbcTemplate(shop.source);
      LocalCommits commits = shop.context.getBean(LocalCommits.class);
      failure(AbortedException.class, "IDLE_TIMEOUT", () -> new TransactionTemplate(shop.manager).executeWithoutResult(status -> {
        sql.update("INSERT INTO line VALUES (1)");
        commits.add(PATIENT.idleTimeout(Duration.ofMillis(300)), debit(1).get(0));
        commits.beforeCommit(reserved -> sql.execute("SELECT pg_sleep(600)"));
      }));
      shop.order(1);
      shop.audit(1);
    }
  }

  @ParameterizedTest
  @EnumSource
  void isolationLevelAppliesToOneCall(Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter)) {
      List<Integer> levels = new ArrayList<>();
      for (TxOptions options : List.of(PATIENT.isolation(Database.Isolation.SERIALIZABLE), PATIENT)) {
        shop.order(options, levels.size(), (db, reserved) -> {
          insert(db, levels.size());
          levels.add(db.unwrap(PgConnection.class).getTransactionIsolation());
        });
      }
      assertEquals(List.of(Connection.TRANSACTION_SERIALIZABLE, Connection.TRANSACTION_READ_COMMITTED), levels);
    }
  }

  @ParameterizedTest
  @EnumSource
  void deadlockThatTheFunctionIgnoresPaysNothing(Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter, "maria", Map.of(), null)) {
      String delete = "DELETE FROM line WHERE n = ?";
      mariadb.query("INSERT INTO line SELECT seq FROM seq_1_to_20");
      try (Connection other = shop.pool.getConnection()) {
        other.setAutoCommit(false);
        for (int n = 10; n <= 20; n++) { // the server rolls back the smaller transaction
          Postgres.update(other, delete, n);
        }
        failure(Exception.class, "ended early", () -> shop.order(PATIENT, 1, (db, reserved) -> {
          Postgres.update(db, delete, 1);
          Future<?> rival = threads.submit(() -> Postgres.update(other, delete, 1));
          failure(SQLException.class, "Deadlock", () -> Postgres.update(db, delete, 10));
          rival.get();
          Postgres.update(db, delete, 2);
        }));
        other.rollback();
      }
      assertEquals(List.of(), paid());
      assertEquals(20, shop.stored().size());
    }
  }

  @ParameterizedTest
  @EnumSource
  void callThatReturnsEarlyDoesNotWaitForItsCommitRequest(Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter, "shop-db", Map.of("assent.return-early", true), null)) {
      CompletableFuture<Void> returned = new CompletableFuture<>();
      shop.http.observer = request -> {
        if (request.uri().getPath().endsWith("/commit")) {
          returned.join();
        }
      };
      shop.order(1);
      assertEquals(1, undecided());
      returned.complete(null);
      shop.audit(1);
    }
  }

  @ParameterizedTest
  @CsvSource({"JDBC,eager", "SPRING,eager", "JPA,eager", "SPRING,lazy"})
  void exhaustedPoolFailsTheCallAndLaterOnesCommit(Adapter adapter, String connecting) throws Exception {
    try (Shop shop = new Shop(adapter, "shop-db", Map.of("assent.reserve-first-limit", 1, connecting, true), null)) {
      shop.order(1);
      try (Connection first = shop.pool.getConnection(); Connection second = shop.pool.getConnection()) {
        AbortedException late = failure(AbortedException.class, "NO_CONNECTION at shop-db",
            () -> shop.order(PATIENT.idleTimeout(Duration.ofMillis(200)), 2, NEVER));
        assertTrue(late.isRetryable());
        assertFalse(Thread.interrupted());
        assertEquals(List.of(1), paid());

        Future<AssentException> waiting = threads.submit(() -> assertThrows(AssentException.class, () -> shop.order(PATIENT, 3, NEVER)));
        Await.equal(1, shop.pool.getHikariPoolMXBean()::getThreadsAwaitingConnection);
        shop.http.observer = request -> assertFalse(request.uri().getPath().endsWith("/transactions"));
        failure(RejectedException.class, "reserveFirstLimit", () -> shop.order(PATIENT.deadline(Duration.ofMillis(50)), 4, NEVER));
        shop.http.observer = request -> {};
        waiting.cancel(true);
        assertEquals(List.of(1), paid());
      }
      shop.order(5);
      shop.audit(1, 5);
    }
  }

  @Test
  void timeoutOfTheSubmissionAlsoEndsTheWaitForAConnection() throws Exception {
    try (Shop shop = new Shop(Adapter.JDBC); Connection first = shop.pool.getConnection(); Connection second = shop.pool.getConnection()) {
      TxOptions brief = PATIENT.timeout(Duration.ofMillis(900)).deadline(Duration.ofMinutes(10));
      Await.equal(true, // on a busy machine, the submission itself may time out
          () -> assertThrows(AssentException.class, () -> shop.order(brief, 1, NEVER)).getMessage().contains("no connection was free"));
      assertEquals(List.of(), paid());
    }
  }

  @ParameterizedTest
  @EnumSource
  void connectionThatArrivesTooLateIsReturnedUnused(Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter)) {
      shop.order(1);
      shop.beforeBorrow = () -> assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE)); // and continues
      failure(AbortedException.class, "NO_CONNECTION",
          () -> shop.order(PATIENT.idleTimeout(Duration.ofMillis(200)), 2, NEVER));
      assertFalse(TransactionSynchronizationManager.isActualTransactionActive());
      shop.audit(1);
    }
  }

  @Test
  void callsThatWaitForAKeyDoNotHoldUpOthers() throws Exception {
    try (Shop shop = new Shop(Adapter.JDBC, "shop-db", Map.of("assent.reserve-first-limit", 2), null)) {
      AtomicInteger submitted = new AtomicInteger();
      List<Future<String>> waiting = new ArrayList<>();
      shop.order(PATIENT, 1, (db, reserved) -> {
        insert(db, 1);
        shop.http.observer = request -> submitted.incrementAndGet();
        for (int row : List.of(11, 12, 13, 14)) {
          waiting.add(threads.submit(() -> shop.order(PATIENT, 1, (later, ready) -> insert(later, row))));
        }
        Await.equal(true, () -> submitted.get() >= 2);
        threads.submit(() -> shop.order(2)).get();
        assertEquals(List.of(2), shop.stored());
      });
      for (Future<String> call : waiting) {
        call.get();
      }
      assertEquals(List.of(1, 1, 1, 1, 1, 2), paid());
    }
  }

  /** A recorder responds at once, so that only the limit keeps the whole burst from reserving. */
  @ParameterizedTest
  @EnumSource(names = {"JDBC", "SPRING"})
  void burstCommitsEverythingAndReservesLittleAtATime(Adapter adapter) throws Exception {
    int callers = 400;
    int limit = 4;
    Recorder recorder = new Recorder();
    AtomicInteger reserved = new AtomicInteger();
    AtomicInteger peak = new AtomicInteger();
    recorder.results(operation -> peak.accumulateAndGet(reserved.incrementAndGet(), Math::max));
    try (Shop shop = new Shop(adapter, "shop-db", Map.of("assent.reserve-first-limit", limit), recorder)) {
      CompletableFuture<Void> allStarted = new CompletableFuture<>();
      AtomicInteger started = new AtomicInteger();
      shop.beforeBorrow = allStarted::join;
      List<Callable<String>> orders = IntStream.range(0, callers).<Callable<String>>mapToObj(number -> () -> {
        if (started.incrementAndGet() == callers) {
          allStarted.complete(null);
        }
        return shop.order(PATIENT, number, (db, ready) -> {
          reserved.decrementAndGet();
          insert(db, number);
        });
      }).toList();
      for (Future<String> order : threads.invokeAll(orders)) {
        order.get();
      }
      assertEquals(callers, shop.stored().size());
      assertEquals(callers, recorder.submissions().size());
      // The two calls that have the connections add to the limit. So does each that a busy machine stalls for 250 ms while it submits.
      assertTrue(peak.get() >= limit && peak.get() <= 10 * limit, peak + " calls had reserved at once");
    }
  }

  @ParameterizedTest
  @EnumSource
  void recorderRefusesAndReplays(Adapter adapter) throws Exception {
    Recorder recorder = new Recorder();
    recorder.results(operation -> 9);
    recorder.refuseNext("bank", Refusal.withCode("insufficient", "no funds"));
    try (Shop shop = new Shop(adapter, "maria", Map.of(), recorder)) {
      TxOptions keyed = TxOptions.defaults().idempotencyKey("order/1").idleTimeout(Duration.ofMinutes(10));
      assertEquals("insufficient", assertThrows(AbortedException.class, () -> shop.order(keyed, 1, NEVER)).code());
      assertThrows(SQLException.class, () -> shop.order(keyed, 1, (db, reserved) -> Postgres.update(db, "SELECT missing")));
      shop.order(keyed, 1, (db, reserved) -> insert(db, Integer.parseInt(reserved.branches().get(0).results().get(0).toString())));
      assertThrows(ReplayedException.class, () -> shop.order(keyed, 1, NEVER));
      assertEquals(List.of(9), shop.stored());
      assertEquals(List.of("order/1"), recorder.submissions().stream().map(Recorder.Submission::idempotencyKey).toList());
    }
  }

  @ParameterizedTest
  @EnumSource(names = {"SPRING", "JPA"})
  void templateFollowsSpringsRulesForInnerTransactionsAndHooks(Adapter adapter) throws Exception {
    try (Shop shop = new Shop(adapter)) {
      JdbcTemplate sql = new JdbcTemplate(shop.source);
      TransactionTemplate joined = new TransactionTemplate(shop.manager);
      TransactionTemplate separate = new TransactionTemplate(shop.manager);
      separate.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);

      joined.executeWithoutResult(status -> failure(IllegalStateException.class, "LocalCommits", () -> shop.order(1)));
      shop.template().executeWithoutResult(PATIENT, debit(1), (status, reserved) -> {
        sql.update("INSERT INTO line VALUES (1)");
        status.setRollbackOnly();
      });
      assertThrows(UnexpectedRollbackException.class, () -> shop.template().executeWithoutResult(PATIENT, debit(2), (status, reserved) -> {
        sql.update("INSERT INTO line VALUES (2)");
        separate.executeWithoutResult(inner -> {
          sql.update("INSERT INTO line VALUES (3)");
          shop.context.getBean(LocalCommits.class).add(PATIENT, debit(3).get(0));
        });
        joined.executeWithoutResult(inner -> inner.setRollbackOnly());
      }));
      shop.audit(3);

      List<Boolean> committed = new ArrayList<>();
      shop.template().executeWithoutResult(PATIENT, debit(4), (status, reserved) ->
          TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void beforeCommit(boolean readOnly) {
              sql.update("INSERT INTO line VALUES (4)");
            }

            @Override
            public void afterCompletion(int outcome) { // in which an after-commit listener runs
              committed.add(shop.assent().get(reserved.id()).isCommitted());
              shop.template().execute(PATIENT, debit(5), (next, ready) -> sql.update("INSERT INTO line VALUES (5)"));
            }
          }));
      assertEquals(List.of(true), committed);
      shop.audit(3, 4, 5);
    }
  }

  /** Hibernate has restored autocommit by then, so MySQL's driver would fail another rollback, and the pool would evict the connection. */
  @Test
  void rollbackUnderJpaKeepsTheConnectionInThePool() throws Exception {
    try (Shop shop = new Shop(Adapter.JPA, "maria", Map.of(), null)) {
      List<Connection> used = new ArrayList<>();
      JdbcTemplate sql = new JdbcTemplate(shop.source);
      assertThrows(AbortedException.class, () -> new TransactionTemplate(shop.manager).executeWithoutResult(status -> {
        used.add(sql.execute((Connection db) -> db.unwrap(JdbcConnection.class)));
        shop.context.getBean(LocalCommits.class).add(PATIENT, debit(REFUSED).get(0));
      }));
      try (Connection first = shop.pool.getConnection(); Connection second = shop.pool.getConnection()) {
        assertTrue(List.of(first.unwrap(JdbcConnection.class), second.unwrap(JdbcConnection.class)).containsAll(used));
      }
    }
  }

  @Test
  void templateLeavesOtherTransactionsTheirConnectionsForHooks() throws Exception {
    try (Shop shop = new Shop(Adapter.SPRING)) {
      shop.order(1);
      List<Integer> held = new ArrayList<>();
      shop.http.observer = request -> held.add(shop.connectionsInUse());
      new TransactionTemplate(shop.manager).executeWithoutResult(status -> {
        new JdbcTemplate(shop.source).update("INSERT INTO line VALUES (2)");
        shop.context.getBean(LocalCommits.class).add(PATIENT, debit(2).get(0));
      });
      assertEquals(List.of(1), held.stream().distinct().toList());
    }
  }
}
