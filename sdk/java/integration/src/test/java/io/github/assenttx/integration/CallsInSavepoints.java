package io.github.assenttx.integration;

import static io.github.assenttx.integration.Await.failure;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Lock;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import java.sql.SQLException;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.function.Consumer;

/** Programs that call a service which joins, inside and beside their savepoints. They run on every server. */
final class CallsInSavepoints {
  private static final Lock KEY = Lock.exclusive("items");
  private static final Lock SHARED = Lock.shared("items");

  private final Assent caller;
  private final Assent called;

  CallsInSavepoints(Assent caller, Assent called) {
    this.caller = caller;
    this.called = called;
  }

  private Consumer<Tx> call(Consumer<Tx> work, Lock... locks) {
    return tx -> {
      Map<String, String> headers = tx.headers();
      CompletableFuture.runAsync(() -> called.join(headers::get, TxOptions.locking(locks), joined -> {
        work.accept(joined);
        return true;
      }), Thread::startVirtualThread).join();
    };
  }

  /** Calls a service that writes. */
  void write(Tx tx) {
    call(_ -> {}, KEY).accept(tx);
  }

  private static void rollBack(Tx tx, Consumer<Tx> call) throws SQLException {
    Postgres.update(tx.db(), "SAVEPOINT s");
    call.accept(tx);
    Postgres.update(tx.db(), "ROLLBACK TO s");
  }

  private void fails(Consumer<Tx> call) {
    failure(AssentException.class, "STEP_ROLLED_BACK", () -> caller.run(tx -> {
      rollBack(tx, call);
      tx.headers(); // its count must not stand in for the lost one
    }));
  }

  /** The called service's agent must be "ledger". */
  void check() throws SQLException {
    fails(this::write);
    fails(call(_ -> {}));
    fails(call(joined -> joined.lock("ledger", KEY), SHARED));
    caller.run(tx -> rollBack(tx, call(_ -> {}, SHARED)));
    caller.run(tx -> {
      write(tx);
      rollBack(tx, Tx::headers);
    });
    caller.run(tx -> {
      rollBack(tx, _ -> failure(CompletionException.class, "out of stock", () -> call(_ -> {
        throw new IllegalStateException("out of stock");
      }, KEY).accept(tx)));
      write(tx);
    });
    caller.run(tx -> {
      CompletableFuture<Void> calls = CompletableFuture.runAsync(() -> write(tx), Thread::startVirtualThread);
      while (!calls.isDone()) {
        OverlappingSteps.readCursor(tx);
      }
      calls.join();
      rollBack(tx, Tx::headers);
    });
  }

  /** Checks joins under shared keys. The called service needs the empty table item, with one integer column. */
  void checkChangedRows() throws SQLException {
    Consumer<Tx> insert = running("INSERT INTO item VALUES (1)");
    Consumer<Tx> sweep = running("DELETE FROM item");
    fails(call(insert, SHARED));
    fails(call(insert.andThen(Tx::headers), SHARED));
    caller.run(tx -> rollBack(tx, call(sweep, SHARED)));
    caller.run(tx -> rollBack(tx, call(sweep.andThen(Tx::headers).andThen(Tx::headers), SHARED))); // on MySQL, a count changes a row
  }

  private static Consumer<Tx> running(String statement) {
    return tx -> assertDoesNotThrow(() -> Postgres.update(tx.db(), statement));
  }

  /** Checks a write behind a join that only reads. */
  void checkChain(CallsInSavepoints further) {
    fails(call(further::write, SHARED));
  }

  /** Checks the retry of a join that has failed after a call. The retry makes no call. */
  void checkRetry(CallsInSavepoints further) {
    assertThrows(AbortedException.class, () -> caller.run(tx -> {
      failAfter(tx, further::write);
      try {
        write(tx);
      } catch (CompletionException e) {
        throw (RuntimeException) e.getCause();
      }
    }));
    caller.run(tx -> {
      failAfter(tx, further.call(_ -> {}, SHARED));
      write(tx);
    });
  }

  private void failAfter(Tx tx, Consumer<Tx> furtherCall) {
    failure(CompletionException.class, "out of stock", () -> call(furtherCall.andThen(_ -> {
      throw new IllegalStateException("out of stock");
    }), KEY).accept(tx));
  }
}
