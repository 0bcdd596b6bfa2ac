package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static io.github.assenttx.integration.JtaApplications.assertCause;
import static java.sql.Connection.TRANSACTION_READ_COMMITTED;
import static java.sql.Connection.TRANSACTION_SERIALIZABLE;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.fail;

import io.github.assenttx.Assent;
import io.github.assenttx.JtaManager;
import io.github.assenttx.Operation;
import io.github.assenttx.Recorder;
import io.github.assenttx.jtarouter.Sales;
import jakarta.transaction.RollbackException;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;

/** Tests that an application's own tests can use H2, without a coordinator. */
@Timeout(300)
class JtaH2Test {
  private final String ordersUrl = "jdbc:h2:mem:" + UUID.randomUUID();
  private final String stockUrl = "jdbc:h2:mem:" + UUID.randomUUID();
  /** Like some pools, these reset nothing. Each database lives as long as this connection. */
  private final SingleConnectionDataSource orders = new SingleConnectionDataSource(ordersUrl, true);
  private final SingleConnectionDataSource stock = new SingleConnectionDataSource(stockUrl, true);
  private JtaManager jta = manager(() -> fail("a test on H2 has no coordinator"));

  JtaH2Test() {
    new JdbcTemplate(orders).execute(Warehouses.ORDERS);
    new JdbcTemplate(stock).execute(Warehouses.STOCK + "; INSERT INTO item VALUES (7, 5), (8, 5)");
  }

  @AfterEach
  void close() {
    jta.close();
    orders.destroy();
    stock.destroy();
  }

  private JtaManager manager(Supplier<Assent> assent) {
    return JtaManager.builder(assent).database("orders", orders).database("stock", stock).build();
  }

  private void sql(String service, String sql) throws SQLException {
    try (Connection connection = jta.dataSource(service).getConnection()) {
      Postgres.update(connection, sql);
    }
  }

  private static List<Integer> read(DataSource source, String sql) {
    return new JdbcTemplate(source).queryForList(sql, Integer.class);
  }

  private List<Integer> purchases() {
    return read(orders, "SELECT id FROM purchase");
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void springApplicationStartsAndUsesOneDatabaseAtATime(boolean enabled) throws Exception {
    try (Log log = new Log(); var app = Warehouses.start(ordersUrl, stockUrl, "assent.enabled=" + enabled)) {
      Sales sales = app.getBean(Sales.class);
      sales.writeOff(7);
      assertCause("H2 must be a transaction's only database", assertThrows(RuntimeException.class, () -> sales.sell(1, 7)));
      assertEquals(List.of(), purchases());
      assertEquals(List.of(4), read(stock, "SELECT quantity FROM item WHERE id = 7"));
      assertEquals(List.of(), log.messages.stream().filter(message -> !message.contains(" is H2")).toList());
    }
  }

  /** Spring Boot falls back to H2 if the URL of a production database is missing. */
  @Test
  void startWarnsOnceOfEachDatabase() throws Exception {
    try (Log log = new Log()) {
      jta.probe();
      assertEquals(List.of(1L, 1L), List.of(log.count("orders is H2"), log.count("stock is H2")));
      jta.probe();
      jta.begin();
      sql("orders", "INSERT INTO purchase VALUES (1)");
      jta.commit();
      assertEquals(2, log.messages.size());
    }
  }

  @Test
  void ignoredErrorOfASecondDatabaseCommitsNothing() throws Exception {
    assertEquals(Map.of(), jta.probe());
    jta.begin();
    sql("orders", "INSERT INTO purchase VALUES (1)");
    failure(SQLException.class, "DATABASE_UNSUPPORTED", () -> sql("stock", "SELECT 1"));
    failure(RollbackException.class, "DATABASE_UNSUPPORTED", jta::commit);
    assertEquals(List.of(), purchases());
  }

  @Test
  void innerTransactionMayUseAnotherDatabase() throws Exception {
    jta.begin();
    sql("orders", "CREATE TABLE fixture (id int)");
    sql("orders", "INSERT INTO purchase VALUES (1)");
    jakarta.transaction.Transaction outer = jta.suspend();
    jta.begin();
    sql("stock", "DELETE FROM item");
    jta.commit();
    jta.resume(outer);
    jta.rollback();
    assertEquals(List.of(), purchases());
    assertEquals(List.of(), read(stock, "SELECT id FROM item"));
  }

  @Test
  void isolationLevelLastsOneTransactionAndCommitsNothing() throws Exception {
    jta.begin();
    jta.setIsolationLevel(TRANSACTION_SERIALIZABLE);
    sql("orders", "INSERT INTO purchase VALUES (1)");
    assertEquals(TRANSACTION_SERIALIZABLE, orders.getConnection().getTransactionIsolation());
    jta.commit();
    assertEquals(TRANSACTION_READ_COMMITTED, orders.getConnection().getTransactionIsolation());
    jta.begin();
    sql("orders", "INSERT INTO purchase VALUES (2)");
    Connection connection = jta.dataSource("orders").getConnection();
    connection.setTransactionIsolation(TRANSACTION_READ_COMMITTED);
    failure(SQLException.class, "TRANSACTION_CONTROL", () -> connection.setTransactionIsolation(TRANSACTION_SERIALIZABLE));
    jta.rollback();
    assertEquals(List.of(1), purchases());
  }

  /** H2 rolls back the whole transaction after a conflict, as after a deadlock, and then begins another. */
  @Test
  void swallowedConflictCommitsNoLaterWork() throws Exception {
    jta.begin();
    jta.setIsolationLevel(TRANSACTION_SERIALIZABLE);
    sql("stock", "UPDATE item SET quantity = 0 WHERE id = 7");
    try (Connection other = DriverManager.getConnection(stockUrl)) {
      Postgres.update(other, "UPDATE item SET quantity = 4 WHERE id = 8");
    }
    assertEquals("40001", assertThrows(SQLException.class, () -> sql("stock", "UPDATE item SET quantity = 0 WHERE id = 8")).getSQLState());
    sql("stock", "INSERT INTO item VALUES (9, 1)");
    failure(RollbackException.class, "ended early", jta::commit);
    assertEquals(List.of(5, 4), read(stock, "SELECT quantity FROM item ORDER BY id"));
  }

  @Test
  void recorderTakesTheOperations() throws Exception {
    Recorder recorder = new Recorder();
    Assent assent = Assent.builder().recorder(recorder).build();
    jta = manager(() -> assent);
    jta.begin();
    sql("orders", "INSERT INTO purchase VALUES (1)");
    jta.operations().add(Operation.action("shop", "mail", "receipt").afterCommit());
    jta.commit();
    assertEquals(List.of(1), purchases());
    assertEquals("orders", recorder.submissions().getFirst().service());
  }
}
