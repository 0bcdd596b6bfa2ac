package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.Json;
import io.github.assenttx.LocalTransaction;
import io.github.assenttx.Lock;
import io.github.assenttx.NoTransactionException;
import io.github.assenttx.Operation;
import io.github.assenttx.OutcomeUnknownException;
import io.github.assenttx.Participant;
import io.github.assenttx.Registration;
import io.github.assenttx.RejectedException;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.jdbc.datasource.DelegatingDataSource;

/** Covers what the conformance suites cannot reach: misuse, settings, declared locks and instances. */
class JdbcTest {
  private static final HttpClient HTTP = HttpClient.newHttpClient();
  private static final CountDownLatch NEVER = new CountDownLatch(1);

  @AutoClose
  private static Servers servers;
  private static HikariDataSource pool;
  private static Assent assent;
  private static Participant bank;
  private static HttpServer server;

  record Debit(int account, long amount) {}

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("CREATE TABLE note (text text); CREATE TABLE account (id int, balance bigint CHECK (balance >= 0)); "
        + "INSERT INTO account VALUES (1, 100)");
    pool = servers.database.pool(4);
    Database database = Database.of(pool);
    assent = servers.coordinator.client().own("shop-db", database).build();
    bank = Participant.builder("bank", database).operation("debit", Debit.class,
        (call, d) -> Postgres.update(call.db(), "UPDATE account SET balance = balance - ? WHERE id = ?", d.amount(), d.account()),
        Lock.exclusive("accounts/{account}")).build();
    server = Web.listen(0);
    server.createContext("/assent", bank.httpHandler());
    bank.register(assent, Web.url(server) + "/assent");
  }

  @AfterAll
  static void stop() {
    server.stop(0);
    pool.close();
  }

  private static void note(Tx tx, String text) throws SQLException {
    Postgres.update(tx.db(), "INSERT INTO note VALUES (?)", text);
  }

  private static String notes(String text) throws SQLException {
    return servers.database.query("SELECT count(*) FROM note WHERE text = '" + text + "'").get(0);
  }

  private static String get(String path) throws Exception {
    HttpRequest request = HttpRequest.newBuilder(URI.create(servers.coordinator.url() + path)).build();
    return HTTP.send(request, HttpResponse.BodyHandlers.ofString()).body();
  }

  @Test
  void guideExampleCommitsBothBranches() throws Exception {
    assent.run(TxOptions.locking(Lock.exclusive("notes")).lockAtBegin().label("order", "4711"), tx -> {
      try (PreparedStatement insert = tx.db().prepareStatement("INSERT INTO note VALUES ('paid')")) {
        insert.executeUpdate();
      }
      tx.defer("bank", new Debit(1, 30), Lock.exclusive("accounts/1"));
    });
    Await.equal("1", () -> notes("paid"));
    Await.equal(List.of("70"), () -> servers.database.query("SELECT balance FROM account"));
  }

  @Test
  void declaredLocksAndTypesReachTheCoordinator() throws Exception {
    String id = assent.submit(Operation.of("bank", Map.of("op", "debit", "account", 7, "amount", 0))).id();
    assertTrue(get("/v1/transactions/" + id).contains("accounts/7"));
    failure(RejectedException.class, "INVALID_PARAMETER", () -> assent.submit(Operation.of("bank", Map.of("op", "debit", "account", "x"))));
    failure(IllegalArgumentException.class, "no field \"acount\"", () -> Participant.builder("bank", Database.of(pool))
        .operation("debit", Debit.class, (call, d) -> {}, Lock.exclusive("accounts/{acount}")));
  }

  @Test
  void payloadThatDoesNotFitVotesNo() {
    for (String payload : List.of("{\"account\":1}", "{\"account\":1,\"amount\":0.5}", "null", "[]")) {
      failure(AbortedException.class, "invalid payload", () -> assent.submit(Operation.of("bank", Json.parse(payload))));
    }
  }

  @Test
  void serverWithoutPreparedTransactionsIsNamed() {
    try (HikariDataSource unprepared = Postgres.fromVariable("ASSENT_TEST_UNPREPARED_DSN").pool(4)) {
      Database database = Database.of(unprepared);
      String cause = "max_prepared_transactions = 0";
      failure(AssentException.class, cause,
          () -> Participant.builder("unprepared", database).operation("a", Json.class, (call, payload) -> {}).build());
      failure(AssentException.class, cause,
          () -> servers.coordinator.client().own("shop-db", database).build().run(tx -> note(tx, "unprepared")));
    }
  }

  @Test
  void participantStartsBesideReservationButNotBesideGoHandler() throws Exception {
    String store = "UPDATE assent_outcome SET operations = %s WHERE txn = 'other' RETURNING txn";
    servers.database.query(
        "INSERT INTO assent_outcome VALUES ('other', 1, 'prepared', '', 1, false, '', 0, 0, NULL, NULL, NULL, 0) RETURNING txn");
    try (Database database = Database.of(pool)) {
      Participant.Builder neighbor = Participant.builder("neighbor", database).operation("a", Json.class, (call, payload) -> {});
      for (String operations : List.of("NULL", "'[{\"assent_reservation\":{}}]'")) {
        servers.database.query(store.formatted(operations));
        failure(AssentException.class, "Go Handler", neighbor::build);
      }
      servers.database.query(store.formatted("'[ {\"assent_reservation\":{}}]'"));
      neighbor.build();
    } finally {
      servers.database.query("DELETE FROM assent_outcome WHERE txn = 'other' RETURNING txn");
    }
  }

  @Test
  void ignoredSqlErrorVotesNo() throws Exception {
    Participant careless = Participant.builder("careless", Database.of(pool)).operation("divide", Json.class,
        (call, payload) -> assertThrows(SQLException.class, () -> Postgres.update(call.db(), "SELECT 1/0"))).build();
    server.createContext("/careless", careless.httpHandler());
    careless.register(assent, Web.url(server) + "/careless");
    failure(AbortedException.class, "VOTED_NO", () -> assent.submit(Operation.of("careless", Map.of())));
  }

  @Test
  void handlesFailAfterTheirTransaction() throws Exception {
    Tx tx = assent.call(TxOptions.defaults(), running -> running);
    failure(IllegalStateException.class, "no longer", () -> tx.defer("bank", new Debit(1, 1)));
    failure(IllegalStateException.class, "no longer", tx::db);
    Statement statement = assent.call(TxOptions.defaults(), running -> running.db().createStatement());
    failure(SQLException.class, "no longer", () -> statement.execute("INSERT INTO note VALUES ('late')"));
    failure(NoTransactionException.class, "another thread", Tx::current);
  }

  @Test
  void ignoredRollbackStillAborts() throws Exception {
    failure(AssentException.class, "must not commit, roll back", () -> assent.run(tx -> {
      note(tx, "regretted");
      assertThrows(SQLException.class, tx.db()::rollback);
    }));
    assertEquals("0", notes("regretted"));
  }

  @Test
  void resultLeadsOnlyToTheHandle() throws Exception {
    failure(AssentException.class, "must not commit, roll back", () -> assent.run(tx -> {
      note(tx, "escaped");
      assertThrows(SQLException.class, tx.db().createStatement().executeQuery("SELECT 1").getStatement().getConnection()::commit);
    }));
    failure(SQLException.class, "must not commit, roll back", () -> assent.commit("shop-db", pool, (db, operations) -> {
      Postgres.update(db, "INSERT INTO note VALUES ('escaped')");
      db.getMetaData().getConnection().commit();
      return null;
    }));
    assertEquals("0", notes("escaped"));
  }

  @Test
  void undeclaredFailureAfterTheCommitDoesNotReachTheCaller() throws Exception {
    Database framework = Database.of(pool, () -> {
      Connection connection = pool.getConnection();
      connection.setAutoCommit(false);
      return new LocalTransaction() {
        @Override
        public Connection connection() {
          return connection;
        }

        @Override
        public boolean awaitsDecision() {
          return true;
        }

        @Override
        public void end(End how) throws SQLException {
          connection.close();
          throw Undeclared.raise(new IOException("a hook has failed"));
        }
      };
    });
    try (Log log = new Log()) {
      servers.coordinator.client().own("shop-db", framework).build().run(tx -> note(tx, "hooked"));
      assertEquals(1, log.count("cannot end the local transaction"));
    }
    assertEquals("1", notes("hooked"));
  }

  @Test
  void errorFromALocalCommitReleasesItsConnection() throws Exception {
    DataSource failing = new DelegatingDataSource(pool) {
      @Override
      public Connection getConnection() throws SQLException {
        ProxyFactory proxy = new ProxyFactory(Connection.class, (MethodInterceptor) call -> {
          if (call.getMethod().getName().equals("commit")) {
            throw new InternalError("a bug in the pool");
          }
          return call.proceed();
        });
        proxy.setTarget(super.getConnection());
        return (Connection) proxy.getProxy();
      }
    };
    int borrowed = pool.getHikariPoolMXBean().getActiveConnections();
    assertThrows(InternalError.class,
        () -> assent.commit("shop-db", failing, (db, operations) -> Postgres.update(db, "INSERT INTO note VALUES ('failed')")));
    Await.equal(true, () -> pool.getHikariPoolMXBean().getActiveConnections() <= borrowed);
    assertEquals("0", notes("failed"));
  }

  @Test
  void transactionsDoNotNest() {
    failure(IllegalStateException.class, "do not nest", () -> assent.run(outer -> assent.run(inner -> {})));
  }

  @Test
  void interruptRollsBackAndKeepsTheFlag() {
    AtomicReference<String> id = new AtomicReference<>();
    failure(AssentException.class, "interrupted", () -> assent.run(TxOptions.defaults().withoutOwnBranch(), tx -> {
      id.set(tx.id());
      Thread.currentThread().interrupt();
    }));
    assertTrue(Thread.interrupted());
    assertTrue(assent.get(id.get()).isAborted());
  }

  @Test
  void stepThatIsStillRunningRollsBack() throws Exception {
    TxOptions options = TxOptions.defaults().withoutOwnBranch();
    CountDownLatch held = new CountDownLatch(1);
    Thread holder = new Thread(() -> assertThrows(InterruptedException.class, () -> assent.run(options, tx -> {
      tx.lock("bank", Lock.exclusive("busy"));
      held.countDown();
      NEVER.await();
    })));
    holder.start();
    held.await();
    failure(AssentException.class, "still running", () -> assent.run(options, tx -> {
      CompletableFuture.runAsync(() -> tx.lock("bank", Lock.exclusive("busy")));
      Await.equal(true, () -> get("/v1/transactions/" + tx.id()).contains("waits_for"));
    }));
    holder.interrupt();
    holder.join();
  }

  @Test
  void malformedResponseLeavesTheOutcomeUnknown() throws IOException {
    AtomicInteger submissions = new AtomicInteger();
    HttpServer gateway = Web.listen(0);
    gateway.createContext("/", exchange -> {
      try (exchange) {
        exchange.getRequestBody().readAllBytes();
        exchange.getResponseHeaders().set("Assent-Cluster", "cluster");
        if (exchange.getRequestMethod().equals("POST") && submissions.getAndIncrement() == 0) {
          exchange.sendResponseHeaders(401, 1000); // and the connection closes before that many bytes
          return;
        }
        exchange.sendResponseHeaders(401, 0);
        exchange.getResponseBody().write("{\"details\":[{\"domain\":\"assent\",\"reason\":\"UNAUTHENTICATED\"}]}".getBytes(UTF_8));
      }
    });
    try {
      Assent client = Assent.builder().endpoints(Web.url(gateway)).build();
      failure(OutcomeUnknownException.class, "may have been accepted", () -> client.submit(Operation.of("bank", new Debit(1, 1))));
    } finally {
      gateway.stop(0);
    }
  }

  @Test
  void joinNamesItsMisuse() {
    failure(NoTransactionException.class, "Assent-Transaction", () -> assent.join(name -> null, TxOptions.defaults(), tx -> 1));
    failure(IllegalArgumentException.class, "UUIDv7", () -> assent.join(name -> "../services", TxOptions.defaults(), tx -> 1));
  }

  @Test
  void traceContextIsPassedOn() {
    String parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    Assent traced = servers.coordinator.client().trace(() -> Map.of("traceparent", parent, "baggage", "secret")).build();
    traced.run(tx -> assertEquals(Map.of("traceparent", parent, "Assent-Transaction", tx.id()), tx.headers()));
  }

  @Test
  void instanceDeregisters() throws Exception {
    HttpServer other = Web.listen(0);
    other.createContext("/", bank.httpHandler());
    String address = "\"127.0.0.1:" + other.getAddress().getPort() + "\"";
    Registration second = bank.register(assent, Web.url(other));
    assertTrue(get("/v1/services/bank").contains(address));
    second.close();
    assertFalse(get("/v1/services/bank").contains(address));
    other.stop(0);
  }

  @Test
  void unsignedParticipantStaysOnItsHost() throws IOException {
    failure(IllegalStateException.class, "ASSENT_SERVICE_KEY_FILE", () -> bank.register(assent, "http://bank.invalid/assent"));
    assertEquals(403, call(Map.of(), false).status());
    assertEquals(403, call(Map.of("X-Forwarded-For", "192.0.2.1"), true).status());
  }

  @Test
  void everyResponseEchoesTheIdentity() throws Exception {
    for (String route : List.of("/in-doubt", "/commit")) {
      HttpRequest request = HttpRequest.newBuilder(URI.create(Web.url(server) + "/assent" + route)).build();
      String echo = HTTP.send(request, HttpResponse.BodyHandlers.discarding()).headers().firstValue("Assent-Identity").orElseThrow();
      assertTrue(get("/v1/services/bank").contains('"' + echo + '"'), route);
    }
  }

  @Test
  void serviceWithOnlyActionsReportsItsFailingCleanup() throws Exception {
    Participant untidy = Participant.builder("untidy", Database.of(pool)).action("send", Json.class, (call, payload) -> {}).build();
    server.createContext("/untidy", untidy.httpHandler());
    try (Registration registration = untidy.register(assent, Web.url(server) + "/untidy")) {
      assertTrue(registration.isRegistered());
      String listing = Web.url(server) + "/untidy/in-doubt";
      assertTrue(get("/v1/services/untidy").contains(listing));
      String cluster = HTTP.send(HttpRequest.newBuilder(URI.create(servers.coordinator.url() + "/v1/cluster")).build(),
          HttpResponse.BodyHandlers.discarding()).headers().firstValue("Assent-Cluster").orElseThrow();
      Callable<Boolean> failsAfterCall = () -> {
        // The coordinator is too young to have forgotten anything.
        HttpRequest call = HttpRequest.newBuilder(URI.create(Web.url(server) + "/untidy/actions/send/do"))
            .headers("Content-Type", "application/json", "Idempotency-Key", assent.newId() + "/1/do", "Assent-Cluster", cluster)
            .headers("Assent-Shard", "0", "Assent-Shards", "1", "Assent-Forgotten-Below", "01900000-0000-7000-8000-000000000000")
            .POST(HttpRequest.BodyPublishers.ofString("{}")).build();
        assertEquals(200, HTTP.send(call, HttpResponse.BodyHandlers.discarding()).statusCode());
        HttpRequest request = HttpRequest.newBuilder(URI.create(listing)).build();
        return HTTP.send(request, HttpResponse.BodyHandlers.ofString()).body().contains("cleanup_failure");
      };
      servers.database.query("CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no'; END $$");
      servers.database.query("CREATE TRIGGER keep BEFORE DELETE ON assent_action EXECUTE FUNCTION keep()");
      assertTrue(failsAfterCall.call());
      servers.database.query("DROP FUNCTION keep CASCADE");
      assertFalse(failsAfterCall.call());
    }
  }

  @Test
  void consumedBodyIsReported() throws IOException {
    assertTrue(call(Map.of("Content-Length", "12"), true).body().contains("already been read"));
  }

  private static Participant.Response call(Map<String, String> headers, boolean loopback) throws IOException {
    return bank.handle(new Participant.Request("POST", "/commit", null, headers::get, InputStream.nullInputStream(), loopback));
  }

  @Test
  void credentialsAreProtected(@TempDir Path directory) throws IOException {
    failure(IllegalArgumentException.class, "use https", () -> Assent.builder().endpoints("http://node.invalid").token("t0k3n").build());
    Path file = Files.writeString(directory.resolve("token"), "t0k3n\n");
    Files.setPosixFilePermissions(file, PosixFilePermissions.fromString("rw-r--r--"));
    failure(IllegalArgumentException.class, "chmod", () -> Assent.builder().tokenFile(file));
    assertFalse(assertThrows(IllegalArgumentException.class, () -> Assent.builder().endpoints("https://u:hunter2@node.invalid").build())
        .getMessage().contains("hunter2"));
  }

  @Test
  void wrongDatabaseIsNamed() throws Exception {
    try (HikariDataSource other = Postgres.fromVariable("ASSENT_TEST_DSN").pool(3)) {
      Assent confused = servers.coordinator.client().own("shop-db", Database.of(other)).build();
      failure(AssentException.class, "agent", () -> confused.run(tx -> {}));
    }
  }
}
