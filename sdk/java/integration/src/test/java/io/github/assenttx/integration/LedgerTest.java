package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import feign.Feign;
import feign.RequestLine;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.Listener;
import io.github.assenttx.Lock;
import io.github.assenttx.Operation;
import io.github.assenttx.Participant;
import io.github.assenttx.Registration;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.AssentFeignInterceptor;
import io.github.assenttx.spring.AssentRequestInterceptor;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketAddress;
import java.net.URI;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.flywaydb.core.Flyway;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.Banner;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestClientException;
import org.springframework.web.client.RestTemplate;

/** Tests the starter in {@link Ledger}, whose agent starts before its first migration. */
@Timeout(300)
class LedgerTest {
  private static final ExecutorService THREADS = Executors.newCachedThreadPool();

  @AutoClose
  private static Servers servers;
  private static ConfigurableApplicationContext context;
  private static Ledger.Accounts accounts;
  private static Assent caller;
  private static String url;
  private static RestClient client;

  /** Accepts charges, but times out until it is told to complete them. */
  static class SlowProvider implements Ledger.Provider {
    final Set<String> charges = ConcurrentHashMap.newKeySet();
    final Map<String, String> refunds = new ConcurrentHashMap<>();
    volatile boolean completes;

    @Override
    public String charge(String card, long cents, String key) {
      assertFalse(TransactionSynchronizationManager.isActualTransactionActive());
      if (card.equals("expired")) {
        throw new Ledger.CardDeclined();
      }
      charges.add(key);
      if (!completes) {
        throw new IllegalStateException("the provider timed out");
      }
      return "charge-" + cents;
    }

    @Override
    public void refund(String charge, String key) {
      refunds.put(key, charge);
    }
  }

  interface FeignLedger {
    @RequestLine("POST /joining/feign")
    void join();
  }

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("SELECT 1");
    Class<?>[] beans = {Ledger.class, SlowProvider.class, InterruptingClient.class};
    context = new SpringApplicationBuilder(beans).bannerMode(Banner.Mode.OFF).properties(
        "logging.level.root=error", "server.address=127.0.0.1", "server.port=0", "spring.datasource.url=" + servers.database.jdbcUrl(),
        "assent.endpoints=" + servers.coordinator.url(), "assent.own=shop-db", "assent.participant.name=ledger",
        "assent.participant.listen=127.0.0.1:0", "assent.unjoined-requests=reject", "management.endpoint.health.show-details=always").run();
    accounts = context.getBean(Ledger.Accounts.class);
    caller = servers.coordinator.client().build();
    url = "http://127.0.0.1:" + context.getEnvironment().getProperty("local.server.port");
    client = RestClient.builder().baseUrl(url).requestInterceptor(new AssentRequestInterceptor()).build();
  }

  @AfterAll
  static void stop() {
    THREADS.shutdownNow();
    if (context != null) {
      context.close();
    }
  }

  private static void post(String path) {
    client.post().uri(path).retrieve().toBodilessEntity();
  }

  private static int number(String query) throws SQLException {
    return Integer.parseInt(servers.database.query(query).get(0));
  }

  private static int notes(String text) throws SQLException {
    return number("SELECT count(*) FROM note WHERE text = '" + text + "'");
  }

  @Test
  void concurrentTransfersSurviveAnAgentRestart() throws Exception {
    String prepared = "SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()";
    post("/transfer/0/1");
    Await.equal(0, () -> number(prepared));
    servers.killAgent();
    List<Future<?>> requests = new ArrayList<>();
    IntStream.range(0, 40).forEach(i -> requests.add(THREADS.submit(() -> post("/transfer/" + i % 20 + "/" + (i * 7 + 3) % 20))));
    Await.equal(true, () -> number(prepared) > 0);
    IntStream.range(0, 40).forEach(i -> requests.add(THREADS.submit(() -> post("/visit/" + i % 20))));
    servers.startAgent();
    for (Future<?> request : requests) {
      request.get();
    }

    Await.equal(0, () -> number(prepared));
    Await.equal(41, () -> notes("receipt"));
    assertEquals(41, number("SELECT count(*) FROM transfer"));
    assertEquals(List.of(), servers.database.query("SELECT a::text FROM account a WHERE visits <> 2 OR balance <> 1000 "
        + "+ (SELECT count(*) FROM transfer WHERE target = a.id) - (SELECT count(*) FROM transfer WHERE source = a.id)"));
  }

  @Test
  void flywayMigratesBesideTheAgentsTables() throws SQLException {
    assertEquals(List.of("V1__ledger.sql"), servers.database.query("SELECT script FROM flyway_schema_history"));
  }

  @Test
  void flywayStillRejectsOtherTablesWithoutAHistory() throws SQLException {
    servers.database.query("CREATE SCHEMA legacy CREATE TABLE assent_outcome () CREATE TABLE invoice ()");
    Flyway flyway = Flyway.configure().dataSource(context.getBean(DataSource.class)).schemas("legacy").load();
    context.getAutowireCapableBeanFactory().initializeBean(flyway, "legacy");
    failure(RuntimeException.class, "non-empty", flyway::migrate);
  }

  @Test
  void chargeThatLandsAfterTheAbortIsRefunded() throws Exception {
    SlowProvider provider = context.getBean(SlowProvider.class);
    CompletableFuture<String> id = new CompletableFuture<>();
    Future<?> order = THREADS.submit(() -> assertThrows(AbortedException.class, () -> caller.run(tx -> {
      id.complete(tx.id());
      tx.act("ledger", "charge", new Ledger.Payment("valid", 70), String.class);
    })));
    Await.equal(1, provider.charges::size);
    assertTrue(caller.rollback(id.get()).isAborted());
    provider.completes = true;
    order.get();
    Await.equal(Map.of(id.get() + "/1/undo", "charge-70"), () -> provider.refunds);
    assertEquals(Set.of(id.get() + "/1/do"), provider.charges);
    failure(AbortedException.class, "card declined",
        () -> caller.submit(Operation.action("ledger", "charge", new Ledger.Payment("expired", 70))));
  }

  @Test
  void calledMethodJoinsThroughEachClientAndAddsAMessage() throws Exception {
    RestTemplate template = new RestTemplate();
    template.getInterceptors().add(new AssentRequestInterceptor());
    FeignLedger feign = Feign.builder().requestInterceptor(new AssentFeignInterceptor()).target(FeignLedger.class, url);
    Map<String, Runnable> calls = Map.of("client", () -> post("/joining/client"), "feign", feign::join,
        "template", () -> template.postForLocation(url + "/joining/template", null));
    for (String name : calls.keySet()) {
      caller.run(tx -> {
        calls.get(name).run();
        assertEquals(0, notes(name));
      });
      Await.equal(2, () -> notes(name));
    }
  }

  @Test
  void requiresNewAndActionCallsDoNotJoin() throws Exception {
    caller.run(tx -> {
      post("/separate/new");
      client.post().uri("/joining/action").header("Assent-Branch", "1").retrieve().toBodilessEntity();
      assertEquals(List.of(), caller.get(tx.id()).branches());
    });
    Await.equal(3, () -> notes("new") + notes("action"));
  }

  @ParameterizedTest
  @ValueSource(strings = {"/joining/first", "/joining/second", "/branchless", "/unjoined"})
  void ignoredRefusalOfAJoinAborts(String path) throws Exception {
    assertThrows(AbortedException.class, () -> caller.run(tx -> {
      post("/joining/first");
      assertThrows(RestClientException.class, () -> post(path));
    }));
    assertEquals(0, notes("first"));
  }

  @Test
  void methodRunsOncePerIdempotencyKey() throws Exception {
    String id = accounts.once("click");
    assertEquals(id, assertThrows(ReplayedException.class, () -> accounts.once("click")).transaction().id());
    accounts.once("tap");
    Await.equal(List.of(1, 1), () -> List.of(notes("click"), notes("tap")));
  }

  @Test
  void orderThatIsInterruptedAtAnyStepCommitsOnceWhenRetried() throws Exception {
    InterruptingClient http = context.getBean(InterruptingClient.class);
    int steps = 0;
    for (boolean interrupted = true; interrupted; steps++) {
      String id = "order-" + steps;
      http.interruptAfter(steps);
      try {
        accounts.order(id);
      } catch (AssentException e) {
        assertTrue(Thread.currentThread().isInterrupted(), e::toString);
      }
      http.disarm();
      interrupted = Thread.interrupted();

      try {
        accounts.order(id);
      } catch (ReplayedException e) {
        assertTrue(e.transaction().isCommitted());
      }
      Await.equal(List.of(1, 1), () -> List.of(notes(id), notes(id + " receipt")));
      String attempts = new RestTemplate().getForObject(servers.coordinator.url() + "/v1/transactions?label=order:" + id, String.class);
      assertTrue(attempts.contains(id), attempts);
      assertFalse(attempts.contains("TIMEOUT"), attempts);
    }
    assertTrue(steps > 10, "an order takes at least five requests");
  }

  @Test
  void abortStopsFunctionsInSpringAndInPlainJdbc() throws Exception {
    JdbcTemplate jdbc = context.getBean(JdbcTemplate.class);
    String sleep = "SELECT pg_sleep(600)";
    try (HikariDataSource pool = servers.database.pool(10)) {
      Assent plain = servers.coordinator.client().own("shop-db", Database.of(pool)).build();
      Aborts.check(new Aborts(caller, context.getBean(Assent.class), tx -> jdbc.execute(sleep)),
          new Aborts(caller, plain, tx -> Postgres.update(tx.db(), sleep)));
    }
  }

  @Test
  void idempotencyKeyThatCannotTakeEffectIsRejected() {
    failure(IllegalArgumentException.class, "is null", () -> accounts.once(null));
    failure(IllegalArgumentException.class, "is empty", () -> accounts.once(""));
    failure(IllegalArgumentException.class, "UTF-8", () -> accounts.once(String.valueOf(Character.MIN_SURROGATE)));
    failure(IllegalArgumentException.class, "needs an expression", () -> accounts.constantKey("click"));
    assertThrows(AbortedException.class, () -> caller.run(tx -> assertThrows(RestClientException.class, () -> post("/once/joined"))));
  }

  @Test
  void transactionalAttributesApply() {
    assertEquals("serializable", accounts.report("SHOW transaction_isolation"));
    failure(DataAccessException.class, "read-only", () -> accounts.report("INSERT INTO note VALUES ('report') RETURNING text"));
    failure(DataAccessException.class, "statement timeout", accounts::slowReport);
  }

  @Test
  void listLocksEachElement() throws Exception {
    for (Object items : List.of(List.of(4, 5), new int[] {4, 5})) {
      String view = accounts.locking(items,
          () -> new RestTemplate().getForObject(servers.coordinator.url() + "/v1/transactions/" + Tx.current().id(), String.class));
      assertTrue(view.contains("\"items/4\"") && view.contains("\"items/5\""), view);
    }
    failure(IllegalArgumentException.class, "is null", () -> accounts.locking(Arrays.asList(4, null), () -> true));
  }

  @Test
  void deadlineEndsTheWaitForAKey() throws Exception {
    AssentException late =
        accounts.locking("held", () -> THREADS.submit(() -> assertThrows(AssentException.class, () -> accounts.impatient("held"))).get());
    assertTrue(late.getMessage().matches("(?s).*(deadline has passed|in time).*"), late::toString);
  }

  @Test
  void methodThatSavedItsArgumentIsNotRetried() {
    failure(AbortedException.class, "busy", () -> accounts.save(List.of(new Ledger.Transfer())));
    AtomicInteger runs = new AtomicInteger();
    failure(AbortedException.class, "busy", () -> accounts.locking("retried", () -> {
      Tx.current().defer("ledger", "busy");
      return runs.incrementAndGet();
    }));
    assertEquals(2, runs.get());
  }

  @Test
  void listenersReachTheTransactionAndBeginAnother() throws Exception {
    context.getBean(TransactionTemplate.class).executeWithoutResult(status -> {
      context.publishEvent(new Ledger.Closed("after plain"));
      context.publishEvent(new Ledger.Closed("after plain"));
    });
    accounts.locking("events", () -> {
      context.publishEvent(new Ledger.Closing("before"));
      context.publishEvent(new Ledger.Closed("after"));
      TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
        @Override
        public void afterCommit() {
          accounts.separate("hook");
        }
      });
      return true;
    });
    Await.equal(List.of(2, 1, 1, 1), () -> List.of(notes("after plain"), notes("before"), notes("after"), notes("hook")));
    assertEquals(Map.of(), TransactionSynchronizationManager.getResourceMap());
  }

  @Test
  void afterCommitHookWaitsForTheAgent() throws Exception {
    CountDownLatch pollsOrReturns = new CountDownLatch(1);
    AtomicBoolean killed = new AtomicBoolean();
    ProxySelector observer = new ProxySelector() {
      @Override
      public List<Proxy> select(URI uri) {
        if (killed.get() && uri.getPath().matches("/v1/transactions/[^/]+")) {
          pollsOrReturns.countDown();
        }
        return List.of(Proxy.NO_PROXY);
      }

      @Override
      public void connectFailed(URI uri, SocketAddress address, IOException e) {}
    };
    Database database = context.getBean(Database.class);
    Assent observed = servers.coordinator.client().own("shop-db", database)
        .proxy(observer).build();
    Participant killer = Participant.builder("killer", database).operation("kill", String.class, (call, payload) -> {
      Await.equal("prepared", () -> caller.get(call.transactionId()).branches().get(0).state());
      servers.killAgent();
      killed.set(true);
    }).build();
    Future<?> restart = THREADS.submit(() -> {
      pollsOrReturns.await();
      servers.startAgent();
      return true;
    });
    List<Integer> seen = new ArrayList<>();
    try (Listener listener = killer.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
        Registration registration = killer.register(caller, listener.url())) {
      assertTrue(registration.isRegistered());
      String id = observed.call(TxOptions.locking(Lock.exclusive("notes/visible")), tx -> {
        accounts.note("visible");
        tx.defer("killer", "agent");
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
          @Override
          public void afterCommit() {
            seen.add(assertDoesNotThrow(() -> notes("visible")));
          }
        });
        return tx.id();
      });
      assertEquals(List.of(1), seen);
      Await.equal("committed", () -> caller.get(id).state());
    } finally {
      pollsOrReturns.countDown();
      restart.get();
    }
  }

  @Test
  void healthReportsTheCoordinatorAndTheRegistration() throws Exception {
    Await.equal(true, () -> client.get().uri("/actuator/health/assent").exchange((request, response) -> response.bodyTo(String.class))
        .contains("\"coordinatorReady\":true,\"registered\":true"));
    assertFalse(Assent.builder().endpoints(url).build().isReady());
  }
}
