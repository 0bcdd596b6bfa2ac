package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import jakarta.servlet.http.HttpServletRequest;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Semaphore;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.cloud.client.circuitbreaker.NoFallbackAvailableException;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FallbackFactory;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Runs the {@link Store} with Feign's circuit breaker. Like a scheduled job, a test's thread serves no request. */
@Timeout(300)
class SpringCloudTest {
  private static final List<ConfigurableApplicationContext> CONTEXTS = new ArrayList<>();
  private static final Map<String, Postgres> DATABASES = new HashMap<>();

  @AutoClose
  private static Servers servers;
  private static ConfigurableApplicationContext business;
  private static Assent assent;
  private static Store.StorageClient storage;
  private static Probe probe;

  /** Public, because Feign calls its default method by reflection. */
  @FeignClient(name = "echo", url = "${storage.url}", configuration = Store.JoinsTransaction.class)
  public interface Echo {
    @GetMapping("/header")
    String header();

    default String headerTwice() {
      return header() + header();
    }
  }

  @FeignClient(name = "stranger", url = "${storage.url}")
  interface Stranger {
    @GetMapping("/header")
    String header();
  }

  @FeignClient(name = "impatient", url = "${storage.url}", configuration = Store.JoinsTransaction.class, fallbackFactory = Fallback.class)
  interface Impatient {
    @PostMapping("/stall")
    String stall(@RequestParam boolean beforeJoin);
  }

  @EnableFeignClients(clients = {Echo.class, Stranger.class, Impatient.class})
  static class Fallback implements FallbackFactory<Impatient> {
    @Override
    public Impatient create(Throwable cause) {
      return beforeJoin -> cause.getClass().getSimpleName();
    }
  }

  /** Further routes of the storage service. */
  @RestController
  static class Probe {
    final Semaphore stalled = new Semaphore(0);
    final Semaphore resumed = new Semaphore(0);
    final Semaphore ended = new Semaphore(0);
    @Autowired
    private Assent client;
    @Autowired
    private JdbcTemplate jdbc;

    @GetMapping("/header")
    String header(HttpServletRequest request) {
      return String.valueOf(request.getHeader(Tx.HEADER));
    }

    @PostMapping("/stall")
    void stall(HttpServletRequest request, boolean beforeJoin) {
      try {
        stallIf(beforeJoin);
        client.join(request::getHeader, TxOptions.defaults(), tx -> {
          jdbc.update("UPDATE stock SET count = 0");
          stallIf(!beforeJoin);
          return null;
        });
      } finally {
        ended.release();
      }
    }

    private void stallIf(boolean condition) {
      if (condition) {
        stalled.release();
        resumed.acquireUninterruptibly();
      }
    }
  }

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("SELECT 1");
    var stock = run(service("storage-db", "stock (item text, count int)", Store.Storage.class, Probe.class)
        .properties(Store.STORAGE_SETTINGS.split("\n")));
    var accounts = run(service("account-db", "account (customer text, balance int)", Store.Accounts.class));
    var orders = run(service("order-db", "orders (id text, customer text, count int)", Store.Orders.class)
        .properties("accounts.url=" + WebService.url(accounts)));
    business = run(WebService.of(servers, Store.Business.class, Fallback.class).properties(WebService.WITHOUT_DATABASE,
        "storage.url=" + WebService.url(stock), "orders.url=" + WebService.url(orders),
        "resilience4j.timelimiter.instances.Impatientstallboolean.timeout-duration=1s"));
    assent = business.getBean(Assent.class);
    storage = business.getBean(Store.StorageClient.class);
    probe = stock.getBean(Probe.class);
  }

  private static SpringApplicationBuilder service(String agent, String table, Class<?>... beans) throws Exception {
    Postgres database = servers.createDatabase("CREATE TABLE " + table);
    DATABASES.put(agent, database);
    servers.coordinator.startAgent(agent, database.uri().toString());
    return WebService.of(servers, beans)
        .properties(WebService.WITHOUT_JPA, "assent.own=" + agent, "spring.datasource.url=" + database.jdbcUrl());
  }

  private static ConfigurableApplicationContext run(SpringApplicationBuilder builder) {
    CONTEXTS.add(0, builder.properties("spring.cloud.openfeign.circuitbreaker.enabled=true",
        "resilience4j.timelimiter.configs.default.timeout-duration=2m").run());
    return CONTEXTS.get(0);
  }

  @AfterAll
  static void stop() {
    CONTEXTS.forEach(ConfigurableApplicationContext::close);
  }

  @BeforeEach
  void reset() throws SQLException {
    DATABASES.get("storage-db").query("TRUNCATE stock; INSERT INTO stock VALUES ('tea', 10)");
    DATABASES.get("account-db").query("TRUNCATE account; INSERT INTO account VALUES ('c1', 100)");
    DATABASES.get("order-db").query("TRUNCATE orders");
  }

  private static void assertBooks(int stock, int orders, int balance) throws Exception {
    for (Postgres database : DATABASES.values()) {
      Await.equal(List.of(), () -> database.query("SELECT gid FROM pg_prepared_xacts WHERE database = current_database()"));
    }
    assertEquals(List.of("" + stock), DATABASES.get("storage-db").query("SELECT count FROM stock"));
    assertEquals(orders, DATABASES.get("order-db").query("SELECT id FROM orders").size());
    assertEquals(List.of("" + balance), DATABASES.get("account-db").query("SELECT balance FROM account"));
  }

  @Test
  void purchaseCommitsEverywhereOrNowhere() throws Exception {
    Store.Business shop = business.getBean(Store.Business.class);
    shop.purchase("paid", "c1", "tea", 3);
    assertThrows(ReplayedException.class, () -> shop.purchase("paid", "c1", "tea", 3));
    assertThrows(NoFallbackAvailableException.class, () -> shop.purchase("too-dear", "c1", "tea", 3));
    assertBooks(10 - 3, 1, 100 - 3 * Store.PRICE);
  }

  @Test
  void laterReadSeesTheOldRowAndASecondJoinAborts() throws Exception {
    assertThrows(AbortedException.class, () -> assent.run(tx -> {
      storage.deduct("tea", 1);
      assertEquals(10, storage.stock("tea"));
      assertThrows(NoFallbackAvailableException.class, () -> storage.deduct("tea", 1));
    }));
    assertBooks(10, 0, 100);
  }

  @Test
  void callFromAnotherThreadFails() throws Exception {
    assertThrows(CompletionException.class, () -> assent.run(tx -> CompletableFuture.runAsync(() -> storage.deduct("tea", 1)).join()));
    assertBooks(10, 0, 100);
  }

  @Test
  void headerBelongsToOneCall() {
    Echo echo = business.getBean(Echo.class);
    assertTrue(echo.equals(echo));
    // This call comes first, because concurrent first calls race in Spring Cloud's creation of the client's converters.
    assent.run(tx -> assertEquals(tx.id() + tx.id(), echo.headerTwice()));
    IntStream.range(0, 20).parallel().forEach(i -> {
      assent.run(tx -> assertEquals(tx.id(), echo.header()));
      assertEquals("null", echo.header());
    });
    assent.run(tx -> assertEquals("null", business.getBean(Stranger.class).header()));
  }

  @Test
  void abandonedCallCannotJoinAfterTheDecision() throws Exception {
    assent.run(tx -> abandonCall(true));
    finishAbandonedCall();
  }

  @Test
  void abandonedCallThatHasJoinedRollsBackWithItsCaller() throws Exception {
    failure(IllegalStateException.class, "no response", () -> assent.run(tx -> {
      abandonCall(false);
      assertEquals(1, assent.get(tx.id()).branches().size());
      probe.resumed.release();
      throw new IllegalStateException("no response");
    }));
    finishAbandonedCall();
  }

  private static void abandonCall(boolean beforeJoin) throws InterruptedException {
    probe.resumed.drainPermits();
    assertEquals("TimeoutException", business.getBean(Impatient.class).stall(beforeJoin));
    probe.stalled.acquire();
  }

  private static void finishAbandonedCall() throws Exception {
    probe.resumed.release();
    probe.ended.acquire();
    assertBooks(10, 0, 100);
  }
}
