package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.Listener;
import io.github.assenttx.Operation;
import io.github.assenttx.Participant;
import io.github.assenttx.Registration;
import io.github.assenttx.Transaction;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentAction;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentCustomizer;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentTransactional;
import jakarta.servlet.http.HttpServletRequest;
import java.lang.reflect.Proxy;
import java.net.InetSocketAddress;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Level;
import java.util.logging.Logger;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.MutablePropertySources;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** Runs Spring programs that were written for earlier releases. */
@Timeout(300)
class ReleasedProgramsTest {
  @AutoClose
  private static Servers servers;

  @BeforeAll
  static void startServers() throws Exception {
    servers = new Servers("CREATE TABLE note (text text)");
  }

  @EnableTransactionManagement
  static class Plain {
    @Bean
    DataSource source() {
      return servers.database.pool(6);
    }

    @Bean
    JdbcTransactionManager manager(DataSource source) {
      return new JdbcTransactionManager(source);
    }
  }

  private static AnnotationConfigApplicationContext start(Class<?> bean, Map<String, Object> settings) {
    AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    MutablePropertySources sources = context.getEnvironment().getPropertySources();
    sources.addFirst(new MapPropertySource("defaults", Map.of("assent.endpoints", servers.coordinator.url())));
    sources.addFirst(new MapPropertySource("test", settings));
    context.register(AssentAutoConfiguration.class, Plain.class, bean);
    context.refresh();
    return context;
  }

  @Transactional(readOnly = true)
  static class Reader {
    @AssentOperation
    @Transactional(readOnly = true, timeout = 5, isolation = Isolation.SERIALIZABLE, noRollbackFor = IllegalArgumentException.class)
    public int balance(Integer account) {
      return 100 * account;
    }

    @AssentAction
    public void withoutAttributes(Integer account) {}
  }

  @Test
  void operationRunsWithAWarningForEachAttributeThatCannotApply() {
    List<String> warnings = new CopyOnWriteArrayList<>();
    Logger log = Logger.getLogger("io.github.assenttx");
    log.setLevel(Level.WARNING);
    log.setFilter(entry -> warnings.add(entry.getMessage()));
    try (var context = start(Reader.class, Map.of("assent.participant.name", "bank", "assent.participant.listen", "127.0.0.1:0"))) {
      Transaction read = context.getBean(Assent.class).submit(TxOptions.defaults().timeout(Duration.ofMinutes(1)),
          List.of(Operation.of("bank", 1)));
      assertEquals("[100]", read.branches().get(0).results().toString());
    } finally {
      log.setFilter(null);
      log.setLevel(null);
    }
    for (String attribute : List.of("readOnly", "assent.isolation", "noRollbackFor")) {
      assertEquals(1, warnings.stream().filter(warning -> warning.contains(attribute)).count(), warnings::toString);
    }
  }

  static class Shop {
    @AssentTransactional(locks = "items/#{#items}")
    @Transactional(readOnly = true)
    public String place(List<Integer> items) throws SQLException {
      Postgres.update(Tx.current().db(), "INSERT INTO note VALUES ('placed')");
      return new RestTemplate().getForObject(servers.coordinator.url() + "/v1/transactions/" + Tx.current().id(), String.class);
    }
  }

  @Test
  void settingRestoresTheBehaviorOfTheFirstStarter() throws Exception {
    try (var context = start(Shop.class, Map.of("assent.own", "shop-db", "assent.compatibility", 0.4))) {
      String caller = context.getBean(Assent.class).newId();
      Object request = Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {HttpServletRequest.class},
          (proxy, method, arguments) -> Tx.HEADER.equals(arguments[0]) ? caller : null);
      RequestContextHolder.setRequestAttributes(new ServletRequestAttributes((HttpServletRequest) request));
      String view = context.getBean(Shop.class).place(List.of(4, 5));
      assertFalse(view.contains(caller), view);
      assertTrue(view.contains("\"items/4,5\""), view);
      Await.equal(List.of("placed"), () -> servers.database.query("SELECT text FROM note"));
    } finally {
      RequestContextHolder.resetRequestAttributes();
    }
    Exception typo = assertThrows(RuntimeException.class, () -> start(Object.class, Map.of("assent.compatibility", "4.0")));
    assertTrue(NestedExceptionUtils.getMostSpecificCause(typo).getMessage().contains("must be 0.4"), typo::toString);
  }

  record Placed(String email) {}

  static class Mailer implements AssentCustomizer {
    final List<String> sent = new CopyOnWriteArrayList<>();

    @Override
    public void customize(Assent.Builder builder) {
      builder.earlyHooks(true);
    }

    @TransactionalEventListener
    public void send(Placed order) {
      sent.add(order.email());
    }
  }

  @Test
  void settingRunsListenersWhileTheAgentIsDown() throws Exception {
    try (var context = start(Mailer.class, Map.of("assent.own", "shop-db"))) {
      Assent assent = context.getBean(Assent.class);
      Participant killer = Participant.builder("killer", context.getBean(Database.class)).operation("kill", String.class, (call, name) -> {
        Await.equal("prepared", () -> assent.get(call.transactionId()).branches().get(0).state());
        servers.killAgent();
      }).build();
      try (Listener listener = killer.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
          Registration registration = killer.register(assent, listener.url())) {
        assertTrue(registration.isRegistered());
        String id = assent.call(TxOptions.defaults(), tx -> {
          tx.defer("killer", "agent");
          context.publishEvent(new Placed("ann@example.com"));
          return tx.id();
        });
        servers.startAgent();
        Await.equal("committed", () -> assent.get(id).state());
      }
      assertEquals(List.of("ann@example.com"), context.getBean(Mailer.class).sent);
    }
  }

  static class FullPool implements AssentCustomizer, AutoCloseable {
    private final HikariDataSource pool = servers.database.pool(3);

    FullPool() throws Exception {
      pool.setConnectionTimeout(3000);
      for (int i = 0; i < pool.getMaximumPoolSize(); i++) {
        Await.equal(true, this::takeConnection);
      }
    }

    private boolean takeConnection() throws SQLException {
      try {
        return pool.getConnection() != null; // until the pool is closed
      } catch (SQLTransientConnectionException e) {
        return false;
      }
    }

    @Override
    public void customize(Assent.Builder builder) {
      builder.own("shop-db", Database.of(pool)).poolTimeouts(true);
    }

    @Override
    public void close() {
      pool.close();
    }
  }

  @Test
  void settingReportsTheTimeoutOfThePool() {
    try (var context = start(FullPool.class, Map.of())) {
      TxOptions brief = TxOptions.defaults().timeout(Duration.ofMillis(500)).deadline(Duration.ofMinutes(2));
      AssentException failure = assertThrows(AssentException.class, () -> context.getBean(Assent.class).run(brief, tx -> {}));
      assertInstanceOf(SQLTransientConnectionException.class, failure.getCause(), failure::toString);
    }
  }

  @ParameterizedTest
  @CsvSource({"management.endpoint.health.show-details, always, UNKNOWN", "management.endpoint.health.group.all.include, *, UNKNOWN",
      "management.health.assent.enabled, true, DOWN", "management.endpoint.health.group.readiness.include, 'db, assent', DOWN"})
  void absentCoordinatorFailsHealthOnlyOnRequest(String setting, String value, String status) throws Exception {
    HttpServer other = Web.listen(0);
    try (var context = start(Object.class, Map.of("assent.endpoints", Web.url(other), setting, value))) {
      // The indicator's type depends on the version of Spring Boot.
      Object health = new SpelExpressionParser().parseExpression("health()").getValue(context.getBean("assentHealthIndicator"));
      assertEquals(status + " {coordinatorReady=false}", health.toString());
    } finally {
      other.stop(0);
    }
  }
}
