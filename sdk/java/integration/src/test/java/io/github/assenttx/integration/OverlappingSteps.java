package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Lock;
import io.github.assenttx.RejectedException;
import io.github.assenttx.Tx;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** Programs whose steps run on another thread, beside the branch's statements. They need the agent "ledger", and run on every server. */
final class OverlappingSteps {
  private static final Map<String, Object> QUERY = Map.of("statements", List.of(Map.of("sql", "SELECT 1")));
  private static final Consumer<Tx> DEFER = tx -> tx.defer("ledger", QUERY);
  private static final Consumer<Tx> WRITE = tx -> tx.now("ledger", QUERY, Object.class);
  private static final Consumer<Tx> READ = tx -> tx.now("ledger", QUERY, Object.class, Lock.shared("total"));
  private static final Consumer<Tx> REJECTED = tx -> assertThrows(RejectedException.class, () -> tx.defer("nobody", QUERY));

  private final InterruptingClient http = new InterruptingClient();
  private final Assent assent;

  OverlappingSteps(Assent.Builder builder) {
    assent = http.install(builder).build();
  }

  /** Runs a statement after the step has begun, and before its request is sent. */
  private void during(Tx tx, Consumer<Tx> step, String sql) {
    http.observer = request -> {
      if (request.uri().getPath().endsWith("/operations")) {
        http.observer = _ -> {};
        assertDoesNotThrow(() -> Postgres.update(tx.db(), sql));
      }
    };
    CompletableFuture.runAsync(() -> step.accept(tx), Thread::startVirtualThread).join();
  }

  void check() throws SQLException {
    for (Consumer<Tx> write : List.of(DEFER, WRITE)) {
      failure(AssentException.class, "STEP_ROLLED_BACK", () -> assent.run(tx -> {
        Postgres.update(tx.db(), "SAVEPOINT s");
        during(tx, write, "ROLLBACK TO s");
      }));
    }
    for (Consumer<Tx> harmless : List.of(READ, REJECTED)) {
      assent.run(tx -> {
        during(tx, DEFER, "SAVEPOINT s");
        during(tx, harmless, "ROLLBACK TO s");
        DEFER.accept(tx);
      });
      failure(AssentException.class, "STEP_ROLLED_BACK", () -> assent.run(tx -> { // its count must not stand in for the lost one
        Postgres.update(tx.db(), "SAVEPOINT s");
        DEFER.accept(tx);
        Postgres.update(tx.db(), "ROLLBACK TO s");
        during(tx, harmless, "SAVEPOINT t");
      }));
    }
    assent.run(tx -> {
      CompletableFuture<Void> steps = CompletableFuture.runAsync(
          () -> DEFER.andThen(READ).andThen(WRITE).andThen(DEFER).accept(tx), Thread::startVirtualThread);
      while (!steps.isDone()) {
        readCursor(tx);
      }
      steps.join();
    });
  }

  static void readCursor(Tx tx) throws SQLException {
    try (Statement query = tx.db().createStatement()) {
      query.setFetchSize(1);
      int sum = 0;
      try (ResultSet rows = query.executeQuery("SELECT 1 UNION SELECT 2 UNION SELECT 4")) {
        while (rows.next()) {
          sum += rows.getInt(1);
        }
      }
      assertEquals(1 + 2 + 4, sum);
    }
  }
}
