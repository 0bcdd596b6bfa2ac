package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.Operation;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.LocalCommits;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.Id;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Executors;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.SharedEntityManagerCreator;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** A transaction may choose its tenant until its first statement, if the DataSource connects lazily. */
@Timeout(300)
class LazyRoutingTest {
  private static final ThreadLocal<String> TENANT = new ThreadLocal<>();

  @AutoClose
  private static Servers servers;
  private static Postgres maria;

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("SELECT 1");
    String name = "java_" + UUID.randomUUID().toString().replace("-", ""); // a database belongs to one coordinator
    Postgres server = Postgres.fromVariable("ASSENT_TEST_MARIADB_DSN");
    server.query("CREATE DATABASE " + name);
    maria = server.database(name);
    servers.coordinator.startAgent("maria", maria.uri().toString());
  }

  @Entity(name = "routed_note")
  static class RoutedNote {
    @Id
    String text;
  }

  @ParameterizedTest
  @CsvSource({"shop-db, jdbc", "shop-db, delayed jpa", "maria, jdbc", "maria, jpa", "maria, delayed jpa"})
  void transactionConnectsAfterItHasChosenItsTenant(String service, String manager) throws Exception {
    Postgres home = service.equals("maria") ? maria : servers.database;
    Postgres other = home.database(home.uri().getPath().substring(1) + "_acme");
    home.query("CREATE DATABASE " + other.uri().getPath().substring(1));
    try (HikariDataSource homePool = pool(home); HikariDataSource otherPool = pool(other);
        ConfigurableApplicationContext context = application(service, manager, routing(homePool, otherPool))) {
      TransactionTemplate template = new TransactionTemplate(context.getBean(PlatformTransactionManager.class));
      JdbcTemplate jdbc = new JdbcTemplate(context.getBean(DataSource.class));
      for (String text : List.of("first", "second")) {
        template.executeWithoutResult(status -> {
          TENANT.set("acme");
          jdbc.update("INSERT INTO routed_note VALUES (?)", text);
        });
        TENANT.remove();
      }
      assertEquals(List.of("first", "second"), other.query("SELECT text FROM routed_note ORDER BY 1"));

      Operation nothing = Operation.of("shop-db", Map.of("statements", List.of(Map.of("sql", "SELECT 1"))));
      Runnable decide = () -> context.getBean(LocalCommits.class).add(Differential.PATIENT, nothing);
      if (service.equals("maria")) {
        // The savepoint that notices a rollback, as after a deadlock, must still precede the first statement.
        List<Consumer<String>> statements = new ArrayList<>(List.of(jdbc::execute));
        context.getBeanProvider(EntityManagerFactory.class).ifAvailable(factory -> statements.add(
            sql -> SharedEntityManagerCreator.createSharedEntityManager(factory).createNativeQuery(sql).executeUpdate()));
        for (Consumer<String> sql : statements) {
          failure(DataAccessException.class, "ended early", () -> template.executeWithoutResult(status -> {
            sql.accept("INSERT INTO routed_note VALUES ('lost')");
            sql.accept("ROLLBACK");
            decide.run();
          }));
        }
      }
      Consumer<String> write = text -> jdbc.update("INSERT INTO routed_note VALUES (?)", text);
      Consumer<Runnable> transaction = service.equals("maria") ? work -> template.executeWithoutResult(status -> {
        decide.run();
        work.run();
      }) : work -> context.getBean(Assent.class).run(tx -> work.run());
      TENANT.set("home");
      context.getBeanProvider(EntityManagerFactory.class).ifAvailable(factory ->
          failure(IllegalStateException.class, "ROUTING_KEY_LATE", () -> transaction.accept(() -> asTenant("acme",
              () -> SharedEntityManagerCreator.createSharedEntityManager(factory).find(RoutedNote.class, "first")))));
      transaction.accept(() -> { // after the application's first statement, a new key has no effect without Assent either
        jdbc.update("DELETE FROM routed_note");
        asTenant("acme", () -> jdbc.execute("SELECT 1"));
      });
      TENANT.remove();
      if (service.equals("maria")) {
        checkLocalCommits(template, decide, write);
      } else {
        assertRefusesLateKeys(transaction, write);
      }
      List<String> paid = service.equals("maria") ? List.of("paid", "paid in a scope", "paid later") : List.of("paid");
      Await.equal(paid, () -> home.query("SELECT text FROM routed_note ORDER BY 1"));
    } finally {
      TENANT.remove();
      home.query("DROP DATABASE " + other.uri().getPath().substring(1));
    }
  }

  private static void asTenant(String tenant, Runnable work) {
    String previous = TENANT.get();
    TENANT.set(tenant);
    try {
      work.run();
    } finally {
      TENANT.set(previous);
    }
  }

  private static void checkLocalCommits(TransactionTemplate template, Runnable decide, Consumer<String> write) {
    template.executeWithoutResult(status -> { // the application connects first, so it needs no key
      write.accept("paid later");
      decide.run();
    });
    template.executeWithoutResult(status -> {
      TENANT.set("home");
      decide.run();
      write.accept("paid in a scope");
      TENANT.remove();
    });
    assertRefusesLateKeys(work -> template.executeWithoutResult(status -> {
      Differential.caught(Executors.callable(decide));
      work.run();
    }), write);
  }

  /** In the transaction, Assent's statement precedes the work. */
  private static void assertRefusesLateKeys(Consumer<Runnable> transaction, Consumer<String> write) {
    for (String early : Arrays.asList(null, "home")) {
      for (String last : Arrays.asList(null, "acme", "home")) {
        TENANT.set(early);
        failure(IllegalStateException.class, "ROUTING_KEY_LATE", () -> transaction.accept(() -> {
          TENANT.set("acme");
          write.accept("misrouted");
          TENANT.set(last);
        }));
      }
    }
    TENANT.set("home");
    transaction.accept(() -> write.accept("paid"));
  }

  private static HikariDataSource pool(Postgres database) throws SQLException {
    database.query("DROP TABLE IF EXISTS routed_note");
    database.query("CREATE TABLE routed_note (text varchar(20) PRIMARY KEY)");
    HikariDataSource pool = database.pool(3);
    pool.setAutoCommit(false); // which lets Hibernate delay its connection
    return pool;
  }

  private static DataSource routing(DataSource home, DataSource other) {
    AbstractRoutingDataSource routing = new AbstractRoutingDataSource() {
      @Override
      protected Object determineCurrentLookupKey() {
        return TENANT.get();
      }
    };
    routing.setDefaultTargetDataSource(home);
    routing.setTargetDataSources(Map.of("acme", other));
    routing.afterPropertiesSet();
    return routing;
  }

  private static ConfigurableApplicationContext application(String service, String manager, DataSource routing) {
    boolean delayed = manager.equals("delayed jpa");
    DataSource source = delayed ? routing : new LazyConnectionDataSourceProxy(routing);
    Map<String, Object> settings = new HashMap<>(Map.of("assent.decided-by", service, "assent.endpoints", servers.coordinator.url()));
    if (!service.equals("maria")) {
      settings.put("assent.own", service);
    }
    AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", settings));
    context.getBeanFactory().registerSingleton("source", source);
    if (manager.equals("jdbc")) {
      context.registerBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(source));
    } else {
      EntityManagerFactory factory =
          SpringDifferential.jpa(source, Map.of("hibernate.connection.provider_disables_autocommit", delayed), RoutedNote.class);
      context.registerBean(EntityManagerFactory.class, () -> factory);
      context.registerBean(JpaTransactionManager.class, () -> new JpaTransactionManager(factory));
    }
    context.register(AssentAutoConfiguration.class);
    context.refresh();
    return context;
  }
}
