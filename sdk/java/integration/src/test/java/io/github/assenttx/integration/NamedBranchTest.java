package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.fail;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.Lock;
import io.github.assenttx.RejectedException;
import io.github.assenttx.ReplayedException;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import io.github.assenttx.integration.ScriptedNode.Reply;
import io.github.assenttx.spring.AssentAutoConfiguration;
import io.github.assenttx.spring.AssentTransactional;
import jakarta.servlet.http.HttpServletRequest;
import java.lang.reflect.Proxy;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** Tests own branches that the begin names, and steps that lock keys at several services. The conformance suite covers failures. */
@Timeout(300)
class NamedBranchTest {
  private static final TxOptions NAMED = TxOptions.locking(Lock.exclusive("notes")).lockAtBegin();
  private static final int POOL_SIZE = 3;

  @AutoClose
  private static Servers servers;
  @AutoClose
  private final HikariDataSource pool = servers.database.pool(POOL_SIZE);
  private final InterruptingClient http = new InterruptingClient();
  private final Assent assent = http.install(servers.coordinator.client()).own("shop-db", Database.of(pool)).build();
  /** The last segment of the path of each POST, except heartbeats. */
  private final List<String> requests = new CopyOnWriteArrayList<>();

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("CREATE TABLE note (text text)");
    servers.coordinator.startAgent("ledger", servers.createDatabase("SELECT 1").uri().toString());
  }

  @BeforeEach
  void observe() throws SQLException {
    servers.database.query("DELETE FROM note");
    http.observer = request -> {
      String route = request.uri().getPath().replaceFirst(".*[/:]", "");
      if (request.method().equals("POST") && !route.equals("heartbeat")) {
        requests.add(route);
      }
    };
  }

  private static void write(Tx tx) throws SQLException {
    Postgres.update(tx.db(), "INSERT INTO note VALUES ('paid')");
  }

  private int connections() {
    return pool.getHikariPoolMXBean().getActiveConnections();
  }

  @Test
  void stepsFollowTheNamedBranch() throws Exception {
    assent.run(NAMED.decided(), tx -> {
      write(tx);
      tx.lock("shop-db", Lock.shared("more"));
    });
    assertEquals(List.of("begin", "locks", "commit"), requests);
    Await.equal(List.of("paid"), () -> servers.database.query("SELECT text FROM note"));
  }

  @Test
  void connectionPrecedesTheBegin() throws Exception {
    for (int i = 0; i < POOL_SIZE; i++) {
      pool.getConnection();
    }
    failure(AssentException.class, "no connection", () -> assent.run(NAMED.timeout(Duration.ofMillis(100)), tx -> fail()));
    assertEquals(List.of(), requests);
    assertFalse(Thread.interrupted());
  }

  /** The pool admits one such call at a time, so a place that is not given back would block the next call. */
  @Test
  void everyBeginThatFailsReturnsItsConnection() throws Exception {
    TxOptions keyed = NAMED.idempotencyKey("note/1");
    assent.run(keyed, NamedBranchTest::write);
    assertThrows(ReplayedException.class, () -> assent.run(keyed, tx -> fail()));
    failure(RejectedException.class, "INVALID_KEY", () -> assent.run(TxOptions.locking(Lock.shared("a//b")).lockAtBegin(), tx -> fail()));
    servers.coordinator.client().build().run(holder -> {
      holder.lock("shop-db", Lock.exclusive("notes"));
      CompletableFuture.runAsync(() -> assertThrows(AbortedException.class,
          () -> assent.run(NAMED.timeout(Duration.ofSeconds(1)).tries(1), tx -> fail()))).join();
    });
    assertEquals(0, connections());
    assent.run(NAMED, NamedBranchTest::write);
  }

  @Test
  void beginWithoutATicketRollsBack() throws Exception {
    try (ScriptedNode node = new ScriptedNode()) {
      Assent client = Assent.builder().endpoints(node.url()).own("shop-db", Database.of(pool)).build();
      failure(AssentException.class, "no ticket", () -> client.run(NAMED, tx -> fail()));
      assertEquals(List.of("transactions:begin", "rollback"), node.requests);

      node.script("transactions:begin", new Reply(400,
          "\"details\":[{\"domain\":\"assent\",\"reason\":\"UNKNOWN_SERVICE\"}]"));
      assertEquals("UNKNOWN_SERVICE", assertThrows(RejectedException.class, () -> client.run(NAMED, tx -> fail())).reason());
      assertEquals(0, connections());
    }
  }

  @Test
  void optionNeedsAnOwnBranchThatBeginsTheTransaction() {
    failure(IllegalStateException.class, "own branch", () -> assent.run(TxOptions.defaults().lockAtBegin().withoutOwnBranch(), tx -> {}));
    failure(IllegalArgumentException.class, "cannot lock at the begin", () -> assent.join(name -> null, NAMED, tx -> 1));
  }

  @Test
  void oneStepLocksKeysAtSeveralServices() {
    assent.run(TxOptions.defaults().withoutOwnBranch().decided(), tx -> {
      tx.lock(Map.of());
      tx.lock("ledger");
      tx.lock(Map.of("shop-db", List.of(Lock.shared("accounts")), "ledger", Set.of(Lock.shared("accounts"))));
    });
    assertEquals(List.of("begin", "locks", "commit"), requests);
  }

  @Test
  void namedKeysPrecedeTheSnapshotAndOthersAreLate() {
    TxOptions strict = NAMED.isolation(Database.Isolation.REPEATABLE_READ);
    assent.run(strict, tx -> tx.lock(Map.of("ledger", List.of(Lock.shared("a")), "shop-db", List.of(Lock.shared("notes/1")))));
    failure(AssentException.class, "locked a key after its snapshot", () -> assent.run(strict,
        tx -> tx.lock(Map.of("ledger", List.of(Lock.shared("a")), "shop-db", List.of(Lock.shared("a"))))));
  }

  static class Notes {
    @AssentTransactional(locks = "notes", lockAtBegin = true, decided = true)
    public void add() throws SQLException {
      write(Tx.current());
    }
  }

  static class WithoutBranch {
    @AssentTransactional(own = false, lockAtBegin = true)
    public void add() {}
  }

  private AnnotationConfigApplicationContext spring(Class<?> bean) {
    AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    context.getEnvironment().getPropertySources()
        .addFirst(new MapPropertySource("test", Map.of("assent.endpoints", servers.coordinator.url(), "assent.own", "shop-db")));
    context.registerBean(HikariDataSource.class, () -> pool);
    context.registerBean(JdbcTransactionManager.class, () -> new JdbcTransactionManager(pool));
    context.registerBean(InterruptingClient.class, () -> http);
    context.register(AopAutoConfiguration.class, AssentAutoConfiguration.class, bean);
    context.refresh();
    return context;
  }

  @Test
  void annotatedMethodTakesTwoRequestsAndCanStillJoin() throws Exception {
    try (AnnotationConfigApplicationContext context = spring(Notes.class)) {
      Notes notes = context.getBean(Notes.class);
      notes.add();
      assertEquals(List.of("begin", "commit"), requests);

      requests.clear();
      servers.coordinator.client().build().run(caller -> {
        FutureTask<Object> call = new FutureTask<>(() -> {
          RequestContextHolder.setRequestAttributes(new ServletRequestAttributes(requestIn(caller.id())));
          notes.add();
          return true;
        });
        new Thread(call).start();
        call.get();
      });
      assertEquals(List.of("operations"), requests);
      Await.equal(List.of("paid", "paid"), () -> servers.database.query("SELECT text FROM note"));
    }
  }

  private static HttpServletRequest requestIn(String transaction) {
    return (HttpServletRequest) Proxy.newProxyInstance(NamedBranchTest.class.getClassLoader(), new Class<?>[] {HttpServletRequest.class},
        (self, method, arguments) -> method.getName().equals("getHeader") && Tx.HEADER.equals(arguments[0]) ? transaction : null);
  }

  @Test
  void annotationWithoutAnOwnBranchStopsTheApplication() {
    failure(IllegalStateException.class, "remove lockAtBegin", () -> spring(WithoutBranch.class).close());
  }
}
