package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.assenttx.Assent;
import io.github.assenttx.Database;
import io.github.assenttx.Lock;
import io.github.assenttx.Operation;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentTransactional;
import java.io.InputStream;
import java.net.URI;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Level;
import java.util.logging.Logger;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;

/** Tests declared lock modes, and the warning about a key that an own branch locks after its snapshot. */
class LocksTest {
  @AutoClose
  private static Servers servers;
  private static ConfigurableApplicationContext context;

  private final Logger logger = Logger.getLogger("io.github.assenttx");
  private final List<String> messages = new CopyOnWriteArrayList<>();

  record Query(int account) {}

  @EnableAutoConfiguration
  static class Application {
    @AssentOperation(locks = "log", sharedLocks = "rates", updateLocks = "accounts/{account}")
    public void quote(Query query) {}

    @AssentTransactional(locks = "a")
    @Transactional(isolation = Isolation.REPEATABLE_READ)
    public void lockLate() {
      Tx.current().lock("shop-db", Lock.shared("b"));
    }
  }

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("SELECT 1");
    context = new SpringApplicationBuilder(Application.class).bannerMode(Banner.Mode.OFF).web(WebApplicationType.NONE).properties(
        "logging.level.root=error", "spring.datasource.hikari.minimum-idle=1", "spring.flyway.enabled=false",
        "spring.data.jpa.repositories.enabled=false", "spring.datasource.url=" + servers.database.jdbcUrl(),
        "assent.endpoints=" + servers.coordinator.url(), "assent.own=shop-db", "assent.participant.name=bank",
        "assent.participant.listen=127.0.0.1:0").run();
  }

  @AfterAll
  static void stop() {
    context.close();
  }

  @BeforeEach
  void collectWarnings() {
    logger.setLevel(Level.WARNING); // Spring has changed the root level
    logger.setFilter(record -> messages.add(record.getMessage()));
  }

  @AfterEach
  void restoreLogger() {
    logger.setFilter(null);
    logger.setLevel(null);
  }

  private List<String> lateLocks() {
    return messages.stream().filter(message -> message.startsWith("LATE_LOCK")).toList();
  }

  /** Returns a new client, which has not warned yet. */
  private static Assent client(Database.Isolation level) {
    return servers.coordinator.client().own("shop-db", Database.of(context.getBean(DataSource.class)).withIsolation(level)).build();
  }

  @ParameterizedTest
  @CsvSource({
      "REPEATABLE_READ, a,   shop-db, b,     1",
      "SERIALIZABLE,    a/1, shop-db, a/10,  1",
      "SERIALIZABLE,    a/1, shop-db, a,     1",
      "SERIALIZABLE,    a,   shop-db, /,     1",
      "READ_COMMITTED,  a,   shop-db, b,     0",
      "SERIALIZABLE,    a,   shop-db, a,     0",
      "SERIALIZABLE,    a,   shop-db, a/1/x, 0",
      "SERIALIZABLE,     ,   shop-db, b,     0",
      "SERIALIZABLE,    a,   bank,    b,     0"})
  void clientWarnsOnceAboutKeyThatNoEarlierLockCovers(Database.Isolation level, String early, String service, String late, int warnings) {
    Assent assent = client(level);
    TxOptions options = early == null ? TxOptions.defaults() : TxOptions.locking(Lock.shared(early));
    assent.run(options, tx -> tx.lock(service, Lock.exclusive(late)));
    assent.run(options, tx -> tx.lock(service, Lock.exclusive(late)));
    assertEquals(warnings, lateLocks().size(), messages::toString);
  }

  @Test
  void joinWarns() {
    Assent called = client(Database.Isolation.SERIALIZABLE);
    servers.coordinator.client().build().run(caller -> {
      Map<String, String> headers = caller.headers();
      CompletableFuture.runAsync(() -> called.join(headers::get, TxOptions.locking(Lock.exclusive("a")), tx -> {
        tx.lock("shop-db", Lock.shared("b"));
        return true;
      })).join();
    });
    assertEquals(1, lateLocks().size(), messages::toString);
  }

  @Test
  void annotatedMethodWarns() {
    context.getBean(Application.class).lockLate();
    assertEquals(1, lateLocks().size(), messages::toString);
    assertTrue(lateLocks().get(0).endsWith("(service shop-db, key b)"), messages::toString);
  }

  @Test
  void declaredModesReachTheCoordinator() throws Exception {
    String id = context.getBean(Assent.class).submit(Operation.of("bank", Map.of("op", "quote", "account", 7))).id();
    Map<String, String> modes = new HashMap<>();
    try (InputStream view = URI.create(servers.coordinator.url() + "/v1/transactions/" + id).toURL().openStream()) {
      Effects.MAPPER.readTree(view).path("keys").forEach(key -> modes.put(key.path("key").asText(), key.path("mode").asText()));
    }
    assertEquals(Map.of("log", "exclusive", "rates", "shared", "accounts/7", "update"), modes);
  }
}
