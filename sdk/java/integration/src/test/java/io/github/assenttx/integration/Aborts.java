package io.github.assenttx.integration;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import io.github.assenttx.AbortedException;
import io.github.assenttx.Assent;
import io.github.assenttx.AssentException;
import io.github.assenttx.Lock;
import io.github.assenttx.Tx;
import io.github.assenttx.TxOptions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Checks that functions stop when their transactions cannot commit. The statement and all timeouts outlast the test.
 *
 * @param operator a client without a database
 * @param assent a client with own branches at {@code shop-db}
 */
record Aborts(Assent operator, Assent assent, Assent.Task<Exception> slowStatement) {
  private static final Duration LONG = Duration.ofMinutes(10);

  private interface Scenario {
    void run(Lock key) throws Exception;
  }

  /** Runs all scenarios at once, because they mostly wait. */
  static void check(Aborts... subjects) throws Exception {
    List<Future<?>> runs = new ArrayList<>();
    for (Aborts subject : subjects) {
      for (Scenario scenario : subject.scenarios()) {
        runs.add(start(() -> {
          Lock key = Lock.exclusive("aborts/" + UUID.randomUUID());
          scenario.run(key);
          assertFalse(Thread.interrupted());
          assertEquals(Map.of(), TransactionSynchronizationManager.getResourceMap());
          return subject.reuse(key);
        }));
      }
    }
    for (Future<?> run : runs) {
      run.get(2, TimeUnit.MINUTES);
    }
  }

  private List<Scenario> scenarios() {
    return List.of(this::abortCancelsTheStatement, this::abortCancelsTheStatementOfAJoin, this::interruptCancelsTheStatement,
        this::keyIsFreedAlthoughTheFunctionRunsOn, this::woundedFunctionRunsAgain, this::deadlineInterruptsTheFunction);
  }

  private static <T> Future<T> start(Callable<T> work) {
    FutureTask<T> task = new FutureTask<>(work);
    new Thread(task).start();
    return task;
  }

  private static TxOptions patient(Lock... keys) {
    return TxOptions.locking(keys).timeout(LONG).idleTimeout(LONG).deadline(LONG);
  }

  /** Needs the key, and a working connection. */
  private String reuse(Lock key) {
    return assent.call(patient(key), Tx::id);
  }

  /** A rollback's response may wait for the branch, so the function must not wait for it. */
  private boolean abortAndRunStatement(Tx tx) throws Exception {
    start(() -> operator.rollback(tx.id()));
    slowStatement.run(tx);
    return true;
  }

  private void abortCancelsTheStatement(Lock key) {
    assertThrows(AbortedException.class, () -> assent.call(patient(key), this::abortAndRunStatement));
  }

  private void abortCancelsTheStatementOfAJoin(Lock key) throws Exception {
    CompletableFuture<Map<String, String>> headers = new CompletableFuture<>();
    Future<?> initiator = start(() -> assertThrows(AbortedException.class, () -> operator.run(patient(), tx -> {
      tx.interruptOnAbort();
      headers.complete(tx.headers());
      Thread.sleep(LONG.toMillis());
    })));
    assertThrows(AbortedException.class, () -> assent.join(headers.get()::get, patient(key), this::abortAndRunStatement));
    assertFalse(Thread.interrupted());
    initiator.get();
  }

  private void interruptCancelsTheStatement(Lock key) {
    assertThrows(Exception.class, () -> assent.run(patient(key), tx -> {
      Thread.currentThread().interrupt();
      slowStatement.run(tx);
    }));
    assertTrue(Thread.interrupted());
  }

  /** The function is not interrupted, and its own exception reaches the caller. */
  private void keyIsFreedAlthoughTheFunctionRunsOn(Lock key) {
    assertThrows(ArithmeticException.class, () -> assent.run(patient(key), tx -> {
      Semaphore freed = new Semaphore(0);
      start(() -> {
        operator.rollback(tx.id());
        operator.run(patient(), other -> other.lock("shop-db", key));
        freed.release();
        return true;
      });
      freed.acquire();
      throw new ArithmeticException("declined");
    }));
  }

  private void woundedFunctionRunsAgain(Lock key) throws Exception {
    CountDownLatch begun = new CountDownLatch(1);
    CountDownLatch held = new CountDownLatch(1);
    Future<?> older = start(() -> operator.call(patient(), tx -> {
      begun.countDown();
      held.await();
      tx.lock("shop-db", key);
      return true;
    }));
    begun.await();
    assent.run(patient(key), tx -> {
      if (held.getCount() > 0) {
        held.countDown();
        slowStatement.run(tx);
      }
    });
    older.get();
  }

  private void deadlineInterruptsTheFunction(Lock key) {
    TxOptions hasty = patient(key).deadline(Duration.ofSeconds(1));
    assertThrows(AssentException.class, () -> assent.run(hasty, tx -> {
      tx.interruptOnAbort();
      Thread.sleep(LONG.toMillis());
    }));
  }
}
