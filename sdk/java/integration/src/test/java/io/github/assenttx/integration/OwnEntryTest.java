package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import com.zaxxer.hikari.HikariDataSource;
import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Database;
import io.github.assenttx.LocalTransaction;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import java.io.FilterOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.Socket;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.SocketFactory;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.postgresql.PGConnection;
import org.postgresql.copy.CopyIn;

/** Tests how an own branch on PostgreSQL enters, and how it seals and prepares in one round trip. */
@Timeout(300)
public class OwnEntryTest {
  /** How many requests the thread "branch" has sent to the database. */
  private static final AtomicInteger REQUESTS = new AtomicInteger();

  @AutoClose
  private static Servers servers;
  private static Postgres ledger;
  @AutoClose
  private final HikariDataSource pool = servers.database.pool(4);
  private final List<LocalTransaction.End> ends = new CopyOnWriteArrayList<>();
  private final Assent assent = servers.coordinator.client().own("shop-db", Database.of(pool, this::begin)).build();
  private volatile int requestsAtEnd;

  /** The driver flushes its socket whenever it needs a response. */
  public static final class CountingSockets extends SocketFactory {
    @Override
    public Socket createSocket() {
      return new Socket() {
        @Override
        public OutputStream getOutputStream() throws IOException {
          return new FilterOutputStream(super.getOutputStream()) {
            private boolean hasWritten;

            @Override
            public void write(byte[] bytes, int offset, int length) throws IOException {
              hasWritten = true;
              out.write(bytes, offset, length);
            }

            @Override
            public void flush() {
              REQUESTS.addAndGet(hasWritten && Thread.currentThread().getName().equals("branch") ? 1 : 0);
              hasWritten = false;
            }
          };
        }
      };
    }

    @Override
    public Socket createSocket(String host, int port) {
      throw new UnsupportedOperationException();
    }

    @Override
    public Socket createSocket(String host, int port, InetAddress local, int localPort) {
      throw new UnsupportedOperationException();
    }

    @Override
    public Socket createSocket(InetAddress host, int port) {
      throw new UnsupportedOperationException();
    }

    @Override
    public Socket createSocket(InetAddress host, int port, InetAddress local, int localPort) {
      throw new UnsupportedOperationException();
    }
  }

  @BeforeAll
  static void start() throws Exception {
    servers = new Servers("""
        CREATE TABLE note (text text UNIQUE DEFERRABLE INITIALLY DEFERRED);
        CREATE TABLE slow (n int);
        CREATE FUNCTION block() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(200); RETURN NULL; END $$;
        CREATE CONSTRAINT TRIGGER block AFTER INSERT ON slow INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION block()""");
    ledger = servers.createDatabase("SELECT 1");
    servers.coordinator.startAgent("ledger", ledger.uri().toString());
  }

  @BeforeEach
  void clear() throws SQLException {
    servers.database.query("DELETE FROM note");
  }

  /** Begins a transaction that notes how it ends. */
  private LocalTransaction begin() throws SQLException {
    Connection connection = pool.getConnection();
    connection.setAutoCommit(false);
    return new LocalTransaction() {
      @Override
      public Connection connection() {
        return connection;
      }

      @Override
      public void end(End how) throws SQLException {
        requestsAtEnd = REQUESTS.get();
        ends.add(how);
        connection.close(); // the pool rolls back
      }
    };
  }

  private static void write(Tx tx) throws SQLException {
    Postgres.update(tx.db(), "INSERT INTO note VALUES ('paid')");
  }

  private static void takeStep(Tx tx) {
    tx.defer("ledger", Map.of("statements", List.of(Map.of("sql", "SELECT 1"))));
  }

  private static List<String> notes() throws SQLException {
    return servers.database.query("SELECT text FROM note");
  }

  @Test
  void branchWithAStepIsPreparedInOneRoundTrip() throws Exception {
    pool.addDataSourceProperty("socketFactory", CountingSockets.class.getName());
    FutureTask<Object> call = new FutureTask<>(() -> assent.call(TxOptions.defaults(), tx -> {
      write(tx);
      takeStep(tx);
      return REQUESTS.getAndSet(0);
    }));
    new Thread(call, "branch").start();
    call.get();
    assertEquals(1, requestsAtEnd);
    Await.equal(List.of("paid"), OwnEntryTest::notes);
  }

  @ParameterizedTest
  @CsvSource(delimiter = '|', value = {
      "INSERT INTO note SELECT * FROM note   | duplicate key",
      "SELECT 1/0                            | ignored an error",
      "COMMIT                                | ended by a COMMIT or ROLLBACK",
      "ROLLBACK                              | ended by a COMMIT or ROLLBACK",
      "ROLLBACK TO s                         | STEP_ROLLED_BACK",
      "CREATE TEMPORARY TABLE t (n int)      | temporary"})
  void workThatCannotBePreparedIsKnownToBeRolledBack(String sql, String message) throws Exception {
    failure(AssentException.class, message, () -> assent.run(tx -> {
      write(tx);
      Postgres.update(tx.db(), "SAVEPOINT s");
      takeStep(tx);
      Differential.caught(() -> Postgres.update(tx.db(), sql));
    }));
    assertEquals(List.of(LocalTransaction.End.ROLLBACK), ends);
    assertEquals(List.of(), notes());
  }

  @Test
  void callsCountInTheirSavepoints() throws Exception {
    Postgres depot = servers.createDatabase("SELECT 1");
    servers.coordinator.startAgent("depot", depot.uri().toString());
    try (HikariDataSource ledgerPool = ledger.pool(3); HikariDataSource depotPool = depot.pool(3)) {
      Assent called = servers.coordinator.client().own("ledger", Database.of(ledgerPool)).build();
      CallsInSavepoints calls = new CallsInSavepoints(assent, called);
      calls.check();
      ledger.query("CREATE TABLE item (id int PRIMARY KEY)");
      calls.checkChangedRows();
      var further = new CallsInSavepoints(called, servers.coordinator.client().own("depot", Database.of(depotPool)).build());
      calls.checkChain(further);
      calls.checkRetry(further);

      assent.run(tx -> { // the call does not wait for the COPY
        CopyIn copy = tx.db().unwrap(PGConnection.class).getCopyAPI().copyIn("COPY note FROM STDIN");
        calls.write(tx);
        copy.endCopy();
      });
      failure(AssentException.class, "STEP_NOT_COUNTED", () -> assent.run(tx -> {
        Postgres.update(tx.db(), "SAVEPOINT s");
        assertThrows(SQLException.class, () -> Postgres.update(tx.db(), "SELECT 1/0"));
        calls.write(tx);
        Postgres.update(tx.db(), "ROLLBACK TO s");
      }));
    }
  }

  @Test
  void stepsOverlapStatements() throws Exception {
    new OverlappingSteps(servers.coordinator.client().own("shop-db", Database.of(pool))).check();
  }

  @Test
  void abortCancelsADeferredTrigger() throws Exception {
    String sleeping = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";
    CompletableFuture<String> id = new CompletableFuture<>();
    FutureTask<Object> call = new FutureTask<>(() -> assertThrows(AbortedException.class, () -> assent.run(Differential.PATIENT, tx -> {
      Postgres.update(tx.db(), "INSERT INTO slow VALUES (1)");
      id.complete(tx.id());
    })));
    new Thread(call).start();
    Await.equal(1, () -> servers.database.query(sleeping).size());
    assent.rollback(id.get());
    call.get();
    Await.equal(List.of(), () -> servers.database.query(sleeping));
  }

  @Test
  void workMayChangeItsRoleAndSearchPath() throws Exception {
    assent.run(tx -> {
      write(tx);
      Postgres.update(tx.db(), "SET LOCAL ROLE pg_monitor; SET LOCAL search_path = ''");
    });
    Await.equal(List.of("paid"), OwnEntryTest::notes);
  }

  @Test
  void joinDuringTheFirstJoinFails() {
    assertThrows(AbortedException.class, () -> servers.coordinator.client().build().run(caller -> {
      Map<String, String> headers = caller.headers();
      Runnable second = () -> failure(IllegalStateException.class, "has already joined",
          () -> assent.join(headers::get, TxOptions.defaults(), tx -> true));
      CompletableFuture.runAsync(() -> assent.join(headers::get, TxOptions.defaults(),
          tx -> CompletableFuture.runAsync(second, task -> new Thread(task).start()).join())).join();
    }));
  }

  @Test
  void outdatedFunctionsAreNamed() throws Exception {
    servers.database.query("ALTER FUNCTION assent_v1.begin_own RENAME TO hidden");
    try {
      failure(AssentException.class, "upgrade and restart the database's agent", () -> assent.run(OwnEntryTest::write));
    } finally {
      servers.database.query("ALTER FUNCTION assent_v1.hidden RENAME TO begin_own");
    }
  }
}
