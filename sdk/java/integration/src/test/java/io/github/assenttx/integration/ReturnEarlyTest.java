package io.github.assenttx.integration;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.Assent;
import io.github.assenttx.LocalCommit;
import io.github.assenttx.LocalCommitLostException;
import io.github.assenttx.Operation;
import io.github.assenttx.Transaction;
import io.github.assenttx.TxOptions;
import io.github.assenttx.spring.LocalCommits;
import java.io.BufferedReader;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Tests local commits that return early. A scripted node stands in for the coordinator. */
@Timeout(120)
class ReturnEarlyTest {
  private static final TxOptions PATIENT = TxOptions.defaults().timeout(Duration.ofMinutes(10));
  private static final List<Operation> PAYMENT = List.of(Operation.of("bank", 1));

  private final HikariDataSource pool = Postgres.fromVariable("ASSENT_TEST_DSN").pool(2);
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final HttpServer node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 128);
  private final String url = "http://127.0.0.1:" + node.getAddress().getPort();
  private final Assent assent = Assent.builder().endpoints(url).returnEarly(true).build();
  private final Set<String> requested = ConcurrentHashMap.newKeySet();
  private final Set<String> checked = ConcurrentHashMap.newKeySet();
  /** Checks end with its state. */
  private final CompletableFuture<String> outcome = new CompletableFuture<>();

  ReturnEarlyTest() throws IOException {
    node.createContext("/", this::serve);
    node.setExecutor(threads);
    node.start();
  }

  @AfterEach
  void stop() {
    outcome.complete("committed");
    assent.close();
    node.stop(0);
    threads.shutdown();
    pool.close();
  }

  private void serve(HttpExchange exchange) throws IOException {
    String[] path = exchange.getRequestURI().getPath().split("/");
    String route = path[path.length - 1];
    String id = route.equals("transactions") ? new ObjectMapper().readTree(exchange.getRequestBody()).get("id").asText()
        : path[path.length - 2];
    String state = "preparing";
    if (route.equals("commit")) {
      requested.add(id);
      state = outcome.join();
      checked.add(id);
    }
    try (exchange) {
      exchange.getResponseHeaders().set("Assent-Cluster", "test");
      exchange.sendResponseHeaders(200, 0);
      String body = "{\"id\":\"%s\",\"state\":\"%s\",\"mark\":{\"sql\":\"SELECT 1\"}}".formatted(id, state);
      exchange.getResponseBody().write(body.getBytes(UTF_8));
    }
  }

  private Transaction order() throws SQLException {
    try (Connection connection = pool.getConnection()) {
      connection.setAutoCommit(false);
      return assent.commit("shop-db", connection, PATIENT, PAYMENT);
    }
  }

  @Test
  void callWaitsWhileNoSlotIsFree() throws Exception {
    for (int i = 0; i < 64; i++) {
      assertEquals("committing", order().state());
    }
    Future<Transaction> last = threads.submit(this::order);
    Await.equal(65, requested::size);
    outcome.complete("committed");
    assertEquals("committed", last.get().state());
    Await.equal("committing", () -> order().state());
  }

  @Test
  void failedCommitWaitsForTheCheck() throws SQLException {
    outcome.complete("aborted");
    try (Connection connection = pool.getConnection()) {
      connection.setAutoCommit(false);
      LocalCommit local = assent.localCommit("shop-db", connection);
      local.mark(PATIENT, PAYMENT);
      assertTrue(local.commitFailed().isAborted());
    }
  }

  @Test
  void closeWaitsForTheCheckAndALostCommitIsLogged() throws SQLException {
    List<LogRecord> records = new CopyOnWriteArrayList<>();
    Logger logger = Logger.getLogger("io.github.assenttx");
    logger.setFilter(records::add);
    try {
      String id = order().id();
      outcome.complete("aborted");
      assent.close();
      assertTrue(records.stream().anyMatch(record -> record.getLevel().equals(Level.SEVERE)
          && record.getThrown() instanceof LocalCommitLostException lost && lost.id().equals(id)));
    } finally {
      logger.setFilter(null);
    }
    assertThrows(LocalCommitLostException.class, this::order);
  }

  /** Places an order with the node in its argument, and ends without closing its client. */
  static final class Program {
    public static void main(String[] arguments) throws SQLException {
      Runtime.getRuntime().addShutdownHook(new Thread(() -> System.out.println("shutting down")));
      try (Connection connection = DriverManager.getConnection(Postgres.fromVariable("ASSENT_TEST_DSN").jdbcUrl())) {
        connection.setAutoCommit(false);
        Assent.builder().endpoints(arguments[0]).returnEarly(true).build().commit("shop-db", connection, PATIENT, PAYMENT);
      }
    }
  }

  @Test
  void programThatEndsWaitsForTheCheckAndReportsALostCommit() throws Exception {
    String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
    Process program = new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"),
        Program.class.getName(), url).redirectErrorStream(true).start();
    try (BufferedReader output = program.inputReader()) {
      assertTrue(output.lines().anyMatch("shutting down"::equals));
      Await.equal(1, requested::size);
      outcome.complete("aborted");
      String rest = output.lines().collect(Collectors.joining("\n"));
      assertTrue(rest.contains("a local commit is lost: " + requested.iterator().next()), rest);
      assertEquals(0, program.waitFor());
    } finally {
      program.destroyForcibly();
    }
  }

  @Test
  void springReturnsEarlyAndClosesTheClient() {
    try (ConfigurableApplicationContext context = LocalCommitTest.withJdbc(pool, "shop-db", url, Map.of("assent.return-early", true))) {
      new TransactionTemplate(context.getBean(PlatformTransactionManager.class))
          .executeWithoutResult(status -> context.getBean(LocalCommits.class).add(PATIENT, PAYMENT.get(0)));
      assertEquals(Set.of(), checked);
      outcome.complete("committed");
    }
    assertEquals(1, checked.size());
  }
}
