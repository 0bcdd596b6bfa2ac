package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Codec;
import io.github.assenttx.Database;
import io.github.assenttx.Jackson2Codec;
import io.github.assenttx.Listener;
import io.github.assenttx.Lock;
import io.github.assenttx.Operation;
import io.github.assenttx.Participant;
import io.github.assenttx.Registration;
import io.github.assenttx.Transaction;
import io.github.assenttx.spring.AssentAction;
import io.github.assenttx.spring.AssentOperation;
import io.github.assenttx.spring.AssentUndo;
import io.github.assenttx.spring.Deployment;
import io.github.assenttx.test.TestCoordinator;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Type;
import java.net.InetSocketAddress;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.web.context.request.RequestContextHolder;

/** Tests what a participant does around a deployment. The conformance suite has the wire protocol's cases. */
@Timeout(300)
class DeploymentTest {
  private static final String SERVER = Postgres.fromVariable("ASSENT_TEST_DSN").jdbcUrl();

  @AutoClose("shutdownNow")
  private static final ExecutorService THREADS = Executors.newCachedThreadPool();
  @AutoClose
  private static Servers servers;
  private static Assent client;

  record Debit(int account, long amount) {}

  record Payment(String cardNumber) {}

  record Refund() {}

  /** A provider that responds only when the test lets it. */
  static class Payments {
    final AtomicInteger calls = new AtomicInteger();
    final CountDownLatch responds = new CountDownLatch(1);

    String charge() throws InterruptedException {
      calls.incrementAndGet();
      responds.await();
      return "charged";
    }

    @AssentAction(external = true, timeout = "2m")
    public String charge(Payment payment) throws InterruptedException {
      RequestContextHolder.currentRequestAttributes();
      return charge();
    }

    @AssentUndo("charge")
    public void refund(Refund refund) {}

    @AssentOperation
    public void debit(Debit debit) {}
  }

  /** An application that must not be started. */
  @EnableAutoConfiguration
  @Import(Payments.class)
  static class Shop {
    @Bean
    ApplicationRunner runner() {
      throw new AssertionError("the application is starting");
    }
  }

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("SELECT 1");
    client = servers.coordinator.client().build();
  }

  private static Database database() throws SQLException {
    return Database.of(new DriverManagerDataSource(servers.coordinator.createDatabase(SERVER)));
  }

  private static Participant.Builder unconnected(String service) {
    return Participant.builder(service, Database.of(new DriverManagerDataSource()));
  }

  private static Future<Transaction> charge(String service) {
    return THREADS.submit(() -> client.submit(Operation.action(service, "charge", new Payment("1"))));
  }

  /** Lets the provider respond once the shutdown waits for it, or has wrongly ended. */
  private static void shutDown(Runnable shutdown, String waiter, Payments payments) throws Exception {
    Thread thread = Thread.ofPlatform().start(shutdown);
    Await.equal(true, () -> !thread.isAlive() || thread.getState() == Thread.State.TIMED_WAITING
        && Stream.of(thread.getStackTrace()).anyMatch(frame -> frame.getClassName().endsWith(waiter)));
    boolean waited = thread.isAlive();
    payments.responds.countDown();
    thread.join();
    assertTrue(waited);
  }

  @Test
  void springServesOtherCallsDuringChargesAndStopsAfterThem() throws Exception {
    int threads = 2;
    try (ConfigurableApplicationContext context = WebService.of(servers, Payments.class).properties(WebService.WITHOUT_JPA,
        "spring.datasource.url=" + servers.coordinator.createDatabase(SERVER), "assent.participant.name=web",
        "server.tomcat.threads.max=" + threads, "server.tomcat.threads.min-spare=1").run()) {
      Payments payments = context.getBean(Payments.class);
      List<Future<Transaction>> orders = Stream.generate(() -> charge("web")).limit(2 * threads).toList();
      Await.equal(orders.size(), payments.calls::get);
      assertTrue(client.submit(Operation.of("web", new Debit(1, 1))).isCommitted());
      shutDown(context::close, "RunningCalls", payments);
      for (Future<Transaction> order : orders) {
        assertTrue(order.get().isCommitted());
      }
      assertEquals(orders.size(), payments.calls.get());
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"registration", "listener"})
  void closingDeliversTheResponseOfARunningCharge(String closed) throws Exception {
    Payments payments = new Payments();
    Participant participant = Participant.builder(closed, database())
        .externalAction("charge", Payment.class, (_, _) -> payments.charge()).externalUndo("charge", Refund.class, (_, _) -> {}).build();
    try (Listener listener = participant.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
        Registration registration = participant.register(client, listener.url())) {
      Future<Transaction> order = charge(closed);
      Await.equal(1, payments.calls::get);
      if (closed.equals("listener")) {
        shutDown(listener::close, "Listener", payments);
      } else {
        shutDown(registration::close, "RunningCalls", payments);
        listener.close();
      }
      assertTrue(order.get().isCommitted());
      assertEquals(1, payments.calls.get());
    }
  }

  @Test
  void listenerLimitsTheThreadsOfItsPoolThatChargesTake() throws Exception {
    Payments payments = new Payments();
    AtomicInteger pooled = new AtomicInteger();
    servers.coordinator.serve(Participant.builder("busy", database()).externalAction("charge", Payment.class, (_, _) -> {
      pooled.addAndGet(Thread.currentThread().isVirtual() ? 0 : 1);
      return payments.charge();
    }).externalUndo("charge", Refund.class, (_, _) -> {}).build());
    try {
      for (int i = 1; payments.calls.get() == pooled.get(); i++) {
        assertTrue(i <= 100, "the charges keep taking the pool's threads");
        charge("busy");
        Await.equal(i, payments.calls::get);
      }
    } finally {
      payments.responds.countDown();
    }
  }

  @Test
  void closingWaitsOnlyUntilTheActionsTimeout() throws Exception {
    Payments payments = new Payments();
    Participant participant = Participant.builder("hung", database())
        .externalAction("charge", Payment.class, (_, _) -> payments.charge()).timeout(Duration.ofMillis(200)).build();
    try (Listener listener = participant.listen(new InetSocketAddress("127.0.0.1", 0), "/assent");
        var _ = participant.register(client, listener.url())) {
      client.submit(Operation.action("hung", "charge", new Payment("1")).afterCommit());
      Await.equal(true, () -> payments.calls.get() > 0);
    } finally {
      payments.responds.countDown();
    }
  }

  @JsonIgnoreProperties(ignoreUnknown = true)
  record Purchase(Payment payment) {}

  /** Calls an external action whose type is {@link Purchase}, and returns the status and the two headers about fields. */
  private static String call(Participant participant, String phase, String body, String... headers) throws IOException {
    Map<String, String> sent = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
    sent.put("Content-Type", "application/json");
    sent.put("Idempotency-Key", "0197b0c4-8000-7abc-8000-000000000001/1/" + phase);
    Stream.of(headers).map(header -> header.split(": ")).forEach(pair -> sent.put("Assent-" + pair[0], pair[1]));
    InputStream json = new ByteArrayInputStream(body.replace('\'', '"').getBytes(UTF_8));
    StringBuilder seen = new StringBuilder();
    participant.handle(new Participant.Request("POST", "/actions/buy/" + phase, null, sent::get, json, true), (response, got) ->
        seen.append(response.status() + " " + got.get("Assent-Fields") + " " + got.get("Assent-Dropped-Fields")));
    return seen.toString();
  }

  @ParameterizedTest
  @CsvSource({"decline, 421", "refuse, 500"})
  void undoIgnoresOnlyTheFieldsThatItsActionDiscarded(String mode, int misfit) throws Exception {
    Participant shop = Participant.builder("fields", database()).externalAction("buy", Purchase.class, (_, _) -> "bought")
        .externalUndo("buy", Refund.class, (_, _) -> {}).build();
    String instruction = "On-Misfit: " + mode;
    String extra = "{'a':1,'b':1,'c':1,'d':1,'e':1,'f':1,'g':null}";
    assertEquals("200 checked a,b,c,d,e,f", call(shop, "do", extra, instruction));
    assertEquals("200 checked null", call(shop, "do", "{}", instruction));
    assertEquals("200 checked null", call(shop, "do", extra, instruction, "When: after_commit"));
    assertEquals("200 null null", call(shop, "do", extra, "When: after_commit"));
    String tooMany = IntStream.range(0, 300).mapToObj(i -> "'field" + i + "':1").collect(Collectors.joining(",", "{", "}"));
    assertEquals("200 null null", call(shop, "do", tooMany, instruction));

    String undo = "{'payload':{'payment':{'x':1,'y':1}}}";
    assertEquals(misfit + " null null", call(shop, "undo", undo, instruction, "Ignore-Fields: payment.x,payment"));
    assertEquals("200 null null", call(shop, "undo", undo, instruction, "Ignore-Fields: payment.x,payment.y"));
  }

  @Test
  void pendingWorkIsCheckedAgainstTheNextVersion() throws Exception {
    servers.coordinator.serve(Participant.builder("pending", database()).action("mail", Map.class, (_, _) -> {})
        .action("charge", Map.class, (_, _) -> {}).undo("charge", Map.class, (_, _) -> {}).build());
    Operation mail = Operation.action("pending", "mail", Map.of("account", 1)).afterCommit().delayed(Duration.ofHours(1));
    String message = client.submit(mail).id();
    client.run(tx -> {
      tx.act("pending", "charge", Map.of("card_number", "1", "discount", 5), String.class);
      String undo = tx.id() + "/1: ";
      assertEquals(List.of(), unconnected("pending").action("mail", Map.class, (_, _) -> {})
          .action("charge", Map.class, (_, _) -> {}).undo("charge", Refund.class, (_, _) -> {}).checkPending(client));
      assertEquals(List.of(undo + "this version lacks the undo of charge",
          message + "/1: the message mail: invalid payload: mail cannot decode it: 'amount' is missing, or not a valid long"),
          unconnected("pending").action("mail", Debit.class, (_, _) -> {}).checkPending(client));

      String[] arguments = {"--assent.participant.name=pending", "--assent.endpoints=" + servers.coordinator.url(), "--assent.own=shop-db",
          "--spring.datasource.url=" + servers.database.database("missing").jdbcUrl(), "--spring.main.banner-mode=off",
          "--logging.level.root=error", "--spring.jackson.property-naming-strategy=SNAKE_CASE"};
      List<String> problems = Deployment.checkPending(Shop.class, arguments);
      assertEquals(List.of(undo + "the undo of charge: invalid payload: charge does not know 'discount': deploy a version that does, "
          + "or give its type @JsonIgnoreProperties(ignoreUnknown = true)", message + "/1: this version lacks the message mail"), problems);
    });
  }

  @Test
  void checkPagesPastEndedTransactionsAndFailsOnHiddenPayloads() throws Exception {
    HttpServer node = Web.listen(0);
    node.createContext("/", exchange -> {
      String uri = exchange.getRequestURI().toString();
      String body = uri.endsWith("page_token=") ? "{'transactions':[{'id':'ended'}],'next_page_token':'a+b'}"
          : uri.endsWith("page_token=a%2Bb") ? "{'transactions':[{'id':'hidden'}]}"
          : uri.endsWith("/hidden") ? "{'id':'hidden','state':'aborting','branches':[{'id':'1','service':'s','action':'a',"
              + "'when':'before_commit','state':'undoing','results_omitted':true}]}"
          : "{'details':[{'domain':'assent','reason':'NOT_FOUND'}]}";
      exchange.getResponseHeaders().set("Assent-Cluster", "test");
      Web.respond(exchange, body.contains("NOT_FOUND") ? 404 : 200, body.replace('\'', '"'));
    });
    try {
      Assent reader = Assent.builder().endpoints(Web.url(node)).build();
      failure(AssentException.class, "read-data", () -> unconnected("s").action("a", Map.class, (_, _) -> {}).checkPending(reader));
    } finally {
      node.stop(0);
    }
  }

  @Test
  void fieldThatOnlyALockUsesIsKnown() throws Exception {
    servers.coordinator.serve(Participant.builder("locking", database())
        .operation("debit", Debit.class, (_, _) -> {}, Lock.exclusive("{tenant:string}/{account}")).build());
    assertTrue(client.submit(Operation.of("locking", Map.of("op", "debit", "tenant", "t", "account", 1, "amount", 1))).isCommitted());
    Operation discounted = Operation.of("locking", Map.of("op", "debit", "tenant", "t", "account", 1, "amount", 1, "discount", 5));
    assertEquals("UNKNOWN_FIELD", failure(AbortedException.class, "know 'discount'", () -> client.submit(discounted)).code());
  }

  @Test
  void applicationsOwnCodecIsOpen() throws Exception {
    Codec jackson = new Jackson2Codec();
    CompletableFuture<Debit> received = new CompletableFuture<>();
    servers.coordinator.serve(Participant.builder("codec", database()).codec(new Codec() {
      @Override
      public String encode(Object value) {
        return jackson.encode(value);
      }

      @Override
      public Object decode(String json, Type type) {
        return jackson.decode(json, type);
      }
    }).operation("debit", Debit.class, (_, debit) -> received.complete(debit)).build());
    client.submit(Operation.of("codec", Map.of("account", 1, "amount", 2, "note", "n")));
    assertEquals(new Debit(1, 2), received.get());
    failure(AbortedException.class, "invalid payload", () -> client.submit(Operation.of("codec", Map.of("account", 1))));
  }

  private static Participant bank(DataSource source) {
    return Participant.builder("bank", Database.of(source)).operation("debit", Debit.class, (_, _) -> {}).build();
  }

  @Test
  void fixtureServesAParticipant() throws Exception {
    try (TestCoordinator coordinator = TestCoordinator.start(); HikariDataSource pool = new HikariDataSource()) {
      pool.setJdbcUrl(coordinator.createDatabase(SERVER));
      coordinator.serve(bank(pool));
      Assent assent = coordinator.client().build();
      assertTrue(assent.submit(Operation.of("bank", new Debit(1, 30))).isCommitted());
    }
  }

  @Test
  void fixtureDropsItsDatabaseDespiteAPreparedTransaction() throws Exception {
    String url;
    try (TestCoordinator coordinator = TestCoordinator.start()) {
      url = coordinator.createDatabase(SERVER);
      try (Connection db = DriverManager.getConnection(url)) {
        db.createStatement().execute("BEGIN; PREPARE TRANSACTION '" + UUID.randomUUID() + "'");
      }
    }
    assertEquals("3D000", assertThrows(SQLException.class, () -> DriverManager.getConnection(url)).getSQLState());
  }
}
