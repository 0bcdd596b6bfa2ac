package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.fail;

import com.alibaba.druid.filter.FilterAdapter;
import com.alibaba.druid.pool.DruidDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Listener;
import io.github.assenttx.LocalCommit;
import io.github.assenttx.Operation;
import io.github.assenttx.Participant;
import io.github.assenttx.Refusal;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.LocalCommits;
import io.github.assenttx.spring.ReserveFirstTemplate;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests Druid. Its wall filter would reject most of the SDK's statements, and it ignores a rollback unless it has seen a statement. */
@Timeout(300)
class DruidTest {
  private static final Postgres SERVER = Postgres.fromVariable("ASSENT_TEST_MARIADB_DSN");
  private static final Postgres DATABASE = SERVER.database("java_druid");
  private static final Operation PAY = Operation.of("shop-db", Map.of("statements", List.of(Map.of("sql", "INSERT INTO paid VALUES (1)"))));

  private static Servers servers;
  @AutoClose
  private final DruidDataSource pool = behindWall(DATABASE);
  private final JdbcTemplate jdbc = new JdbcTemplate(pool);

  DruidTest() throws SQLException {}

  @BeforeAll
  static void start() throws Exception {
    SERVER.query("CREATE DATABASE java_druid");
    servers = new Servers("CREATE TABLE paid (n int); CREATE TABLE ordered (n int)");
    DATABASE.query("CREATE TABLE ordered (n int)");
    servers.coordinator.startAgent("maria", DATABASE.uri().toString());
  }

  @AfterAll
  static void stop() throws SQLException {
    servers.close();
    SERVER.query("DROP DATABASE java_druid");
  }

  static DruidDataSource behindWall(Postgres database) throws SQLException {
    return druid(database, "wall");
  }

  private static DruidDataSource druid(Postgres database, String filters) throws SQLException {
    DruidDataSource source = new DruidDataSource();
    source.setUrl(database.jdbcUrl());
    source.setFilters(filters);
    return source;
  }

  private ConfigurableApplicationContext application() throws SQLException {
    DATABASE.query("CREATE OR REPLACE TABLE note (text varchar(20))");
    return LocalCommitTest.withJdbc(pool, "maria", servers.coordinator.url());
  }

  @Test
  void everyFormCommits() throws Exception {
    String insert = "INSERT INTO note VALUES ('paid')";
    try (ConfigurableApplicationContext context = application()) {
      failure(DataAccessException.class, "not allow", () -> jdbc.execute("SAVEPOINT plain"));
      context.getBean(ReserveFirstTemplate.class)
          .executeWithoutResult(TxOptions.defaults(), List.of(PAY), (status, reserved) -> jdbc.update(insert));
      new TransactionTemplate(context.getBean(JdbcTransactionManager.class)).executeWithoutResult(status -> {
        jdbc.update(insert);
        context.getBean(LocalCommits.class).add(PAY);
        Object savepoint = status.createSavepoint();
        context.getBean(LocalCommits.class).add(PAY);
        status.rollbackToSavepoint(savepoint);
      });
      Assent assent = context.getBean(Assent.class);
      assent.reserveFirst("maria", pool, TxOptions.defaults(), List.of(PAY), (db, reserved) -> Postgres.update(db, insert));
      assent.commit("maria", pool, (db, operations) -> {
        operations.add(PAY);
        return Postgres.update(db, insert);
      });
      assent.commit("maria", pool, (db, operations) -> {
        operations.add(PAY);
        operations.beforeCommit(transaction -> Postgres.update(db, insert));
        return null;
      });
    }
    assertEquals(5, DATABASE.query("SELECT text FROM note").size());
    Await.equal(5, () -> servers.database.query("SELECT n FROM paid").size());
  }

  @Test
  void everyFormCommitsOnPostgres() throws Exception {
    servers.database.query("CREATE TABLE note (n int)");
    String insert = "INSERT INTO note VALUES (1)";
    DATABASE.query("CREATE TABLE sent (n int)");
    Operation send = Operation.of("maria", Map.of("statements", List.of(Map.of("sql", "INSERT INTO sent VALUES (1)"))));
    try (DruidDataSource walled = behindWall(servers.database); Database database = Database.of(walled)) {
      Assent assent = servers.coordinator.client().own("shop-db", database).build();
      assent.run(tx -> Postgres.update(tx.db(), insert));
      assent.reserveFirst("shop-db", walled, TxOptions.defaults(), List.of(send), (db, reserved) -> Postgres.update(db, insert));
      assent.commit("shop-db", walled, (db, operations) -> {
        failure(SQLException.class, "sql injection violation", () -> Postgres.update(db, "SELECT 1; SELECT 2"));
        operations.add(send);
        return Postgres.update(db, insert);
      });
    }
    Await.equal(3, () -> servers.database.query("SELECT n FROM note").size());
    Await.equal(2, () -> DATABASE.query("SELECT n FROM sent").size());
  }

  private static Postgres databaseOf(String service) {
    return service.equals("maria") ? DATABASE : servers.database;
  }

  /** Returns an operation for the database that does not decide. */
  private static List<Operation> elsewhere(String service) {
    return List.of(Operation.of(service.equals("maria") ? "shop-db" : "maria",
        Map.of("statements", List.of(Map.of("sql", "INSERT INTO ordered VALUES (1)")))));
  }

  /** With late constraints, the SDK does not read the connection's metadata, which Druid would count as a statement. */
  @ParameterizedTest
  @CsvSource({"shop-db, wall", "shop-db, ''", "maria, wall", "maria, ''"})
  void markFollowsATransactionThatDruidHasNotSeen(String service, String filters) throws Exception {
    Assent assent = servers.coordinator.client().lateConstraints(true).build();
    try (DruidDataSource source = druid(databaseOf(service), filters)) {
      for (String end : List.of("commit", "rollback", "rollback by the SDK")) {
        try (Connection connection = source.getConnection()) {
          connection.setAutoCommit(false);
          if (service.equals("maria")) {
            connection.setSavepoint("assent_begun");
          } else { // PostgreSQL accepts a mark only after a write
            Postgres.update(connection.unwrap(Connection.class), "INSERT INTO ordered VALUES (2)");
          }
          LocalCommit local = assent.localCommit(service, connection);
          local.mark(TxOptions.defaults(), elsewhere(service));
          switch (end) {
            case "commit" -> connection.commit();
            case "rollback" -> connection.rollback();
            default -> local.detach(false);
          }
          connection.setAutoCommit(true);
          assertEquals(end.equals("commit"), local.commitFailed().isCommitted(), end);
        }
      }
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"wall", ""})
  void springRollsBackAMarkWithoutAStatement(String filters) throws Exception {
    Map<String, Object> settings = Map.of("assent.late-constraints", true, "assent.track-savepoints", false);
    try (DruidDataSource source = druid(DATABASE, filters);
        ConfigurableApplicationContext context = LocalCommitTest.withJdbc(source, "maria", servers.coordinator.url(), settings)) {
      JdbcTransactionManager manager = context.getBean(JdbcTransactionManager.class);
      manager.addListener(new TransactionExecutionListener() {
        @Override
        public void beforeCommit(TransactionExecution transaction) {
          throw new IllegalStateException("vetoed after the mark");
        }
      });
      // Unless the agent finds the mark rolled back, the caller gets OutcomeUnknownException.
      for (int i = 0; i < 2; i++) { // the first transaction reads the metadata
        failure(IllegalStateException.class, "vetoed after the mark", () -> new TransactionTemplate(manager)
            .executeWithoutResult(_ -> context.getBean(LocalCommits.class).add(elsewhere("maria").getFirst())));
      }
    }
  }

  /** The branch begins before the handler. Without autocommit, the pool would lend its connection with that branch still open. */
  @ParameterizedTest
  @ValueSource(strings = {"wall", ""})
  void handlerCanRefuseBeforeItsFirstStatement(String filters) throws Exception {
    Assent assent = servers.coordinator.client().build();
    try (DruidDataSource source = druid(servers.createDatabase("SELECT 1"), filters); Database database = Database.of(source)) {
      source.setDefaultAutoCommit(false);
      Participant bank = Participant.builder("bank" + filters, database).action("pay", String.class, (_, _) -> {
        throw new Refusal("insufficient funds");
      }).undo("pay", String.class, (_, _) -> {}).build();
      try (Listener listener = bank.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
          var _ = bank.register(assent, listener.url())) {
        failure(AbortedException.class, "insufficient funds", () -> assent.submit(Operation.action("bank" + filters, "pay", "all")));
      }
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"wall", ""})
  void ownBranchWithoutAStatementLeavesNothingOpen(String filters) throws Exception {
    try (DruidDataSource source = druid(servers.database, filters); Database database = Database.of(source)) {
      source.setDefaultAutoCommit(false);
      source.addConnectionProperty("ApplicationName", "druid" + filters);
      Assent assent = servers.coordinator.client().own("shop-db", database).build();
      for (int i = 0; i < 2; i++) { // the first branch reads the metadata
        failure(IllegalStateException.class, "declined", () -> assent.run(_ -> {
          throw new IllegalStateException("declined");
        }));
      }
      assertEquals(List.of("idle"),
          servers.database.query("SELECT DISTINCT state FROM pg_stat_activity WHERE application_name = 'druid" + filters + "'"));
    }
  }

  @Test
  void failedSavepointIsReportedAsItself() throws Exception {
    ProxyFactory filter = new ProxyFactory(new FilterAdapter() {});
    filter.addAdvice((MethodInterceptor) call -> {
      if (call.getMethod().getName().equals("connection_setSavepoint")) {
        throw new SQLException("savepoints are off");
      }
      return call.proceed();
    });
    pool.getProxyFilters().add((com.alibaba.druid.filter.Filter) filter.getProxy());
    try (ConfigurableApplicationContext context = application()) {
      failure(DataAccessException.class, "savepoints are off", () -> context.getBean(ReserveFirstTemplate.class)
          .executeWithoutResult(TxOptions.defaults(), List.of(PAY), (status, reserved) -> fail("the function has run")));
      TransactionTemplate template = new TransactionTemplate(context.getBean(JdbcTransactionManager.class));
      failure(DataAccessException.class, "savepoints are off", () -> template.executeWithoutResult(status -> {
        jdbc.update("INSERT INTO note VALUES ('unpaid')");
        failure(DataAccessException.class, "savepoints are off", () -> context.getBean(LocalCommits.class).add(PAY));
      }));
      template.executeWithoutResult(status -> jdbc.update("INSERT INTO note VALUES ('no operations')"));
    }
    assertEquals(List.of("no operations"), DATABASE.query("SELECT text FROM note"));
  }
}
