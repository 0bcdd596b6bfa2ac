package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentTransactional;
import io.github.assenttx.spring.WriteDetection;
import io.github.assenttx.test.TestCoordinator;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.dao.DataAccessException;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.dao.QueryTimeoutException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.core.RowCallbackHandler;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Tests the starter on MySQL, with an agent that starts before the first migration. Only {@code test.sh --mysql} runs it. */
@Timeout(300)
class MySqlIT {
  private static final Postgres SERVER = Postgres.fromVariable("ASSENT_TEST_DSN");
  private static final String OPTIONS = System.getenv().getOrDefault("ASSENT_TEST_JDBC_OPTIONS", "");
  /** A database stays bound to its first coordinator, so each run needs its own. */
  private static final String NAME = "notes_" + System.currentTimeMillis();
  private static final Postgres DATABASE = SERVER.database(NAME);

  @AutoClose
  private static TestCoordinator coordinator;
  private static ConfigurableApplicationContext context;
  private static Notes notes;
  private static JdbcTemplate jdbc;

  @EnableAutoConfiguration
  static class Notes {
    @AssentTransactional
    public void run(Runnable work) {
      work.run();
    }

    @AssentTransactional
    @Transactional(timeout = 5)
    public void runBriefly(Runnable work) {
      work.run();
    }

    @AssentTransactional
    @Transactional(readOnly = true)
    public void read(Runnable work) {
      work.run();
    }
  }

  @BeforeAll
  static void start() throws Exception {
    SERVER.query("CREATE DATABASE " + NAME);
    coordinator = TestCoordinator.start();
    coordinator.startAgent("shop-db", DATABASE.uri().toString());
    SERVER.query("CREATE DATABASE " + NAME + "_ledger");
    coordinator.startAgent("ledger", SERVER.database(NAME + "_ledger").uri().toString());
    context = application().properties("assent.isolation=READ_COMMITTED").run();
    notes = context.getBean(Notes.class);
    jdbc = context.getBean(JdbcTemplate.class);
  }

  private static SpringApplicationBuilder application() {
    return new SpringApplicationBuilder(Notes.class).bannerMode(Banner.Mode.OFF).web(WebApplicationType.NONE).properties(
        "logging.level.root=error", "spring.datasource.url=" + DATABASE.jdbcUrl() + OPTIONS, "spring.flyway.locations=db/mysql",
        "spring.data.jpa.repositories.enabled=false", "assent.endpoints=" + coordinator.url(), "assent.own=shop-db",
        "assent.decided-by=shop-db");
  }

  @AfterAll
  static void stop() {
    context.close();
  }

  /** HikariCP gives a thread its previous connection. TRUNCATE fails in an XA or read-only transaction. */
  @AfterEach
  void connectionIsClean() {
    assertEquals(1, jdbc.queryForObject("SELECT @@session.wait_timeout = @@global.wait_timeout", Integer.class));
    jdbc.execute("TRUNCATE note");
  }

  private static void write(String text) {
    jdbc.update("INSERT INTO note VALUES (?)", text);
  }

  private static List<String> written() {
    return jdbc.queryForList("SELECT text FROM note", String.class);
  }

  @Test
  void afterCommitHookSeesTheRows() {
    List<String> seen = new ArrayList<>();
    notes.run(() -> {
      write("paid");
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void afterCommit() {
          seen.addAll(written());
        }
      });
    });
    assertEquals(List.of("paid"), seen);
  }

  @Test
  void failureRollsBackAndKeepsTheConnection() {
    Long connection = jdbc.queryForObject("SELECT connection_id()", Long.class);
    assertThrows(DuplicateKeyException.class, () -> notes.run(() -> List.of("twice", "twice").forEach(MySqlIT::write)));
    assertEquals(List.of(), written());
    assertEquals(connection, jdbc.queryForObject("SELECT connection_id()", Long.class));
  }

  @Test
  void ignoredDeadlockCommitsNothing() throws Exception {
    try (Connection other = DriverManager.getConnection(DATABASE.jdbcUrl())) {
      other.setAutoCommit(false);
      for (int i = 0; i < 20; i++) { // the smaller transaction is the victim
        Postgres.update(other, "INSERT INTO note VALUES (?)", "held " + i);
      }
      FutureTask<Integer> cycle = new FutureTask<>(() -> Postgres.update(other, "INSERT INTO note VALUES ('first')"));
      failure(AssentException.class, "ignored an error", () -> notes.run(() -> {
        write("first");
        new Thread(cycle).start();
        failure(DataAccessException.class, "Deadlock", () -> write("held 0"));
        assertThrows(DataAccessException.class, () -> write("later"));
      }));
      cycle.get();
      other.rollback();
    }
    assertEquals(List.of(), written());
  }

  @Test
  void timeoutCancelsAStatement() {
    assertThrows(QueryTimeoutException.class, () -> notes.runBriefly(() -> jdbc.execute("SELECT sleep(200)")));
  }

  @Test
  void abortStopsFunctions() throws Exception {
    try (Connection other = DriverManager.getConnection(DATABASE.jdbcUrl())) {
      other.setAutoCommit(false);
      Postgres.update(other, "INSERT INTO note VALUES ('held')");
      Aborts.check(new Aborts(coordinator.client().build(), context.getBean(Assent.class), tx -> {
        jdbc.execute("SET innodb_lock_wait_timeout = 600");
        write("held"); // unlike sleep(), a lock wait does not notice that its client is gone
      }));
    }
  }

  @Test
  void onlyChangedRowsCountAsWrites() {
    WriteDetection.check(DATABASE.jdbcUrl());
  }

  @Test
  void stricterDefaultNeedsANamedLevel() throws Exception {
    RuntimeException startup = assertThrows(RuntimeException.class, () -> application().properties("logging.level.root=off").run().close());
    assertTrue(NestedExceptionUtils.getMostSpecificCause(startup).getMessage().startsWith("name an isolation level"), startup::toString);

    Assent.Task<SQLException> insert = tx -> Postgres.update(tx.db(), "INSERT INTO note VALUES (uuid_short())");
    try (HikariDataSource usual = DATABASE.pool(4); HikariDataSource weaker = DATABASE.pool(4)) {
      Assent unnamed = coordinator.client().own("shop-db", Database.of(usual)).build();
      unnamed.run(TxOptions.defaults().isolation(Database.Isolation.READ_COMMITTED), insert);
      failure(AssentException.class, "below this session's default, REPEATABLE READ", () -> unnamed.run(insert));
      weaker.setTransactionIsolation("TRANSACTION_READ_COMMITTED");
      coordinator.client().own("shop-db", Database.of(weaker)).build().run(insert);
    }
    Await.equal(2, () -> written().size());
  }

  private static void takeStep() {
    Tx.current().defer("ledger", Map.of("statements", List.of(Map.of("sql", "SELECT 1"))));
  }

  @Test
  void savepointAroundAStepFailsTheTransaction() throws Exception {
    failure(AssentException.class, "STEP_ROLLED_BACK", () -> notes.run(() -> {
      write("lost");
      jdbc.execute("SAVEPOINT s");
      takeStep();
      jdbc.execute("ROLLBACK TO s");
      takeStep();
    }));
    notes.run(() -> {
      takeStep();
      jdbc.execute("SAVEPOINT s");
      write("undone");
      jdbc.execute("ROLLBACK TO s");
      write("kept");
      takeStep();
      jdbc.execute("RELEASE SAVEPOINT s");
    });
    Await.equal(List.of("kept"), MySqlIT::written);
  }

  @Test
  void stepsOverlapStatements() throws Exception {
    try (HikariDataSource pool = DATABASE.pool(4)) {
      Database database = Database.of(pool).withIsolation(Database.Isolation.READ_COMMITTED);
      new OverlappingSteps(coordinator.client().own("shop-db", database)).check();
    }
  }

  @Test
  void callsCountInTheirSavepoints() throws Exception {
    try (HikariDataSource pool = DATABASE.pool(4); HikariDataSource ledger = SERVER.database(NAME + "_ledger").pool(4)) {
      Assent caller = coordinator.client().own("shop-db", Database.of(pool).withIsolation(Database.Isolation.READ_COMMITTED)).build();
      Assent called = coordinator.client().own("ledger", Database.of(ledger).withIsolation(Database.Isolation.READ_COMMITTED)).build();
      CallsInSavepoints calls = new CallsInSavepoints(caller, called);
      calls.check();
      SERVER.query("CREATE TABLE " + NAME + "_ledger.item (id int PRIMARY KEY)");
      calls.checkChangedRows();

      JdbcTemplate streaming = new JdbcTemplate(jdbc.getDataSource());
      streaming.setFetchSize(Integer.MIN_VALUE);
      notes.run(() -> {
        streaming.query("SELECT 1", (RowCallbackHandler) _ -> calls.write(Tx.current()));
        write("kept");
      });
      Await.equal(List.of("kept"), MySqlIT::written);
    }
  }

  @Test
  void stepDuringAStreamFailsTheTransaction() {
    JdbcTemplate streaming = new JdbcTemplate(jdbc.getDataSource());
    streaming.setFetchSize(Integer.MIN_VALUE);
    failure(AssentException.class, "STEP_NOT_COUNTED", () -> notes.run(() -> {
      write("lost");
      streaming.query("SELECT 1 UNION SELECT 2", (RowCallbackHandler) row -> assertThrows(AssentException.class, MySqlIT::takeStep));
    }));
    assertEquals(List.of(), written());
  }

  /** The procedure's handler hides the error of a statement that a plain transaction accepts, and so skips the write after it. */
  @ParameterizedTest
  @ValueSource(strings = {"START TRANSACTION", "COMMIT", "ROLLBACK", "TRUNCATE note", "CREATE TEMPORARY TABLE t (n int)", "DO 0"})
  void procedureCannotHideThatXaRejectsItsStatement(String statement) throws Exception {
    jdbc.execute("CREATE PROCEDURE pay() BEGIN DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN END; " + statement
        + "; INSERT INTO note VALUES ('paid'); END");
    try (HikariDataSource pool = DATABASE.pool(4)) { // a new Database has not looked for procedures yet
      Assent client = coordinator.client().own("shop-db", Database.of(pool).withIsolation(Database.Isolation.READ_COMMITTED)).build();
      Assent.Task<SQLException> order = tx -> {
        Postgres.update(tx.db(), "INSERT INTO note VALUES ('ordered')");
        Postgres.update(tx.db(), "CALL pay()");
      };
      if (statement.equals("DO 0")) {
        client.run(order);
        Await.equal(Set.of("ordered", "paid"), () -> Set.copyOf(written()));
      } else {
        failure(AssentException.class, "which an XA transaction rejects", () -> client.run(order));
        assertEquals(List.of(), written());
      }
    } finally {
      jdbc.execute("DROP PROCEDURE pay");
    }
  }

  @Test
  void missingProcedureIsRefusedWithTheSqlThatCreatesIt() throws Exception {
    jdbc.execute("DROP PROCEDURE assent_v1_count_step");
    try (HikariDataSource pool = DATABASE.pool(4)) {
      Database database = Database.of(pool).withIsolation(Database.Isolation.READ_COMMITTED);
      String message = failure(AssentException.class, "PROCEDURE_MISSING", database::checkOwnBranches).getMessage();
      try {
        failure(AssentException.class, "PROCEDURE_MISSING", () -> notes.run(MySqlIT::takeStep));
      } finally {
        message.lines().skip(1).forEach(jdbc::execute);
      }
      database.checkOwnBranches();
    }
    notes.run(MySqlIT::takeStep);
  }

  @Test
  void applicationMayStartBeforeTheFirstAgent() throws Exception {
    SERVER.query("CREATE DATABASE " + NAME + "_new");
    try (HikariDataSource pool = SERVER.database(NAME + "_new").pool(4)) {
      assertDoesNotThrow(Database.of(pool).withIsolation(Database.Isolation.READ_COMMITTED)::checkOwnBranches);
    }
  }

  @Test
  void readOnlyIsRejected() {
    failure(IllegalStateException.class, "remove readOnly", () -> notes.read(() -> write("never")));
  }
}
