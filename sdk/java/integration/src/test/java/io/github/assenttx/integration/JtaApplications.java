package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.JtaManager;
import io.github.assenttx.spring.AssentAutoConfiguration;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Store;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.jta.JtaTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Builds small Spring applications on the databases {@code orders-db} and {@code ledger-db}. All test classes share those servers. */
final class JtaApplications implements BeforeAllCallback {
  /** It has a schema of its own, because the shop's Flyway needs an empty one. */
  private static final String TABLE = "CREATE SCHEMA small; CREATE TABLE small.item (id text PRIMARY KEY)";

  JtaServers servers;
  Postgres orders;
  Postgres ledger;

  /** JUnit 5 closes only its own kind of resource. */
  @SuppressWarnings("deprecation")
  private record Shared(JtaServers servers, Postgres orders, Postgres ledger) implements Store.CloseableResource, AutoCloseable {
    @Override
    public void close() throws Exception {
      servers.close();
    }
  }

  @Override
  public void beforeAll(ExtensionContext context) throws Exception {
    Store store = context.getRoot().getStore(ExtensionContext.Namespace.GLOBAL);
    if (store.get(Shared.class) == null) {
      JtaServers started = new JtaServers();
      store.put(Shared.class, new Shared(started, started.add("orders-db", TABLE), started.add("ledger-db", TABLE)));
    }
    Shared shared = store.get(Shared.class, Shared.class);
    servers = shared.servers;
    orders = shared.orders;
    ledger = shared.ledger;
  }

  /** Returns an application with the pools ordersDs and ledgerDs, which has not started yet. A later bean may replace either. */
  AnnotationConfigApplicationContext create(Map<String, Object> more) throws ClassNotFoundException {
    AnnotationConfigApplicationContext app = new AnnotationConfigApplicationContext();
    app.setAllowBeanDefinitionOverriding(true);
    app.getEnvironment().getPropertySources().addFirst(new MapPropertySource("usual", Map.of("assent.endpoints",
        servers.servers.coordinator.url(), "assent.databases.ordersds", "orders-db", "assent.databases.ledgerDs", "ledger-db")));
    app.getEnvironment().getPropertySources().addFirst(new MapPropertySource("more", more));
    app.registerBean("ordersDs", HikariDataSource.class, () -> orders.pool(2));
    app.registerBean("ledgerDs", HikariDataSource.class, () -> ledger.pool(2));
    app.register(AssentAutoConfiguration.class, Class.forName("io.github.assenttx.spring.AssentJtaAutoConfiguration"));
    return app;
  }

  AnnotationConfigApplicationContext start(Map<String, Object> properties, Consumer<AnnotationConfigApplicationContext> beans)
      throws Exception {
    AnnotationConfigApplicationContext app = create(properties);
    beans.accept(app);
    app.refresh();
    Await.equal(true, () -> app.getBean(JtaManager.class).probeResults().values().stream().allMatch(probe -> probe.problem() == null));
    return app;
  }

  void assertRefused(String problem, Map<String, Object> properties, Consumer<AnnotationConfigApplicationContext> beans) {
    assertCause(problem, assertThrows(RuntimeException.class, () -> start(properties, beans).close()));
  }

  static void assertCause(String text, Throwable failure) {
    String cause = NestedExceptionUtils.getMostSpecificCause(failure).getMessage();
    assertTrue(cause.contains(text), cause);
  }

  static DataSource source(AnnotationConfigApplicationContext app, String bean) {
    return app.getBean(bean, DataSource.class);
  }

  static void insert(DataSource source, String id) {
    new JdbcTemplate(source).update("INSERT INTO small.item VALUES (?)", id);
  }

  static void commit(AnnotationConfigApplicationContext app, Runnable work) {
    new TransactionTemplate(app.getBean(JtaTransactionManager.class)).executeWithoutResult(status -> work.run());
  }

  static void rollBack(AnnotationConfigApplicationContext app, Runnable work) {
    assertThrows(ArithmeticException.class, () -> commit(app, () -> {
      work.run();
      throw new ArithmeticException();
    }));
  }

  /** Returns the databases that have an item. */
  String stored(String id) throws SQLException {
    String select = "SELECT '%s' FROM small.item WHERE id = '" + id + "'";
    return (String.join("", orders.query(select.formatted("orders"))) + " "
        + String.join("", ledger.query(select.formatted("ledger")))).strip();
  }

  /** Asserts that work that adds an item to both databases rolls back in both, and then commits in both. */
  void assertAtomic(AnnotationConfigApplicationContext app, Consumer<String> work) throws SQLException {
    String id = UUID.randomUUID().toString();
    rollBack(app, () -> work.accept(id));
    assertEquals("", stored(id));
    commit(app, () -> work.accept(id));
    assertEquals("orders ledger", stored(id));
    assertEquals(List.of(), JtaServers.prepared(orders));
    assertEquals(List.of(), JtaServers.prepared(ledger));
  }
}
