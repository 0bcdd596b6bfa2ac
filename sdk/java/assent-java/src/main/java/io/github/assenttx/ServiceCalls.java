package io.github.assenttx;

import java.sql.SQLException;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.jspecify.annotations.Nullable;

/**
 * Counts the calls of an own branch to other services, as {@link StepCounter} counts its steps. A call may write nothing, so it neither
 * fails nor waits long if it cannot be counted. docs/internals/savepoints.md explains the method.
 */
final class ServiceCalls {
  /** The driver blocks a statement during a COPY, which may be waiting for the call. The count then follows that COPY. */
  private static final long WAIT_MILLIS = 1000;
  /** MySQL's driver rejects a statement with this state while a result streams. */
  private static final String STREAMING = "S1000";
  private static final String INNER_ROLLED_BACK = "STEP_IN_INNER_TRANSACTION: an inner transaction, such as REQUIRES_NEW, has rolled back "
      + "after a call in which a service has written. That write cannot be taken back, so the transaction cannot commit: make the call "
      + "after the inner transaction";

  private final StepCounter steps;
  private final Map<String, Future<StepCounter.Step>> countsByToken = new ConcurrentHashMap<>();
  private final Set<String> undoneByInnerRollback = ConcurrentHashMap.newKeySet();
  /** A count that has outlasted its wait. Later calls share it while it is still waiting. */
  private volatile @Nullable Future<StepCounter.Step> stalled;

  ServiceCalls(StepCounter steps) {
    this.steps = steps;
  }

  /** Returns the token of a new call. */
  String begin() {
    Future<StepCounter.Step> count = stalled;
    if (count == null || count.isDone()) {
      count = Background.WORKERS.submit(steps::count);
      try {
        count.get(WAIT_MILLIS, TimeUnit.MILLISECONDS);
      } catch (TimeoutException | ExecutionException e) {
        stalled = count; // a failure matters only if the service writes
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
      }
    }
    String token = UUID.randomUUID().toString();
    countsByToken.put(token, count);
    return token;
  }

  /** Notes the rollback of an inner transaction around a call. The branch's count cannot show it. */
  void noteInnerRollback(String token) {
    undoneByInnerRollback.add(token);
  }

  Set<String> tokens() {
    return Set.copyOf(countsByToken.keySet());
  }

  /** Follows the function. Returns the tokens of the calls that are rolled back or uncounted, each with the error for a write. */
  Map<String, AssentException> lost() throws SQLException {
    Map<String, AssentException> lost = new LinkedHashMap<>();
    Map<String, StepCounter.Step> counted = new LinkedHashMap<>();
    countsByToken.forEach((token, count) -> {
      try {
        counted.put(token, count.get());
      } catch (ExecutionException e) {
        Throwable cause = e.getCause() == null ? e : e.getCause();
        if (!(cause instanceof SQLException failure && STREAMING.equals(failure.getSQLState()))) {
          lost.put(token, new AssentException(StepCounter.notCounted(cause), cause));
        }
      } catch (InterruptedException e) {
        Thread.currentThread().interrupt();
        throw new AssentException("the thread was interrupted before the own branch was prepared", e);
      }
    });
    if (!counted.isEmpty()) {
      steps.count(); // shows which of the earlier counts are rolled back
    }
    counted.forEach((token, step) -> {
      if (steps.isRolledBack(step)) {
        lost.put(token, StepCounter.rolledBack());
      }
    });
    undoneByInnerRollback.forEach(token -> lost.put(token, new AssentException(INNER_ROLLED_BACK, null)));
    return lost;
  }
}
