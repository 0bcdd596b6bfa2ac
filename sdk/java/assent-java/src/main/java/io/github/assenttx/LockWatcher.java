package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;

/**
 * Cancels a participant's statement that has waited too long for a lock. It takes the place of the lock timeout in a database whose
 * functions could catch that timeout; see "Watching lock waits" in sdk/sql/README.md.
 */
final class LockWatcher {
  /** The default of a request's {@code lock_timeout_ms}. */
  private static final long LOCK_TIMEOUT_MILLIS = 2000;
  /** A slower check is still waiting for its connection, and will no longer find the transaction. */
  private static final long CHECK_WAIT_MILLIS = 1000;
  private static final Duration LOG_INTERVAL = Duration.ofMinutes(1);

  private final Database database;
  private @Nullable Deadline quietUntil;

  LockWatcher(Database database) {
    this.database = database;
  }

  /** Starts to watch the work, if the reply of {@code enter_watched} asks for that. */
  Watch start(Json entered) {
    Watch watch = new Watch(entered.get("watch"));
    if (!entered.get("watch").isNull()) {
      watch.schedule(LOCK_TIMEOUT_MILLIS);
    }
    return watch;
  }

  private synchronized void logFailure(Exception cause) {
    if (quietUntil == null || quietUntil.hasPassed()) {
      quietUntil = Deadline.after(LOG_INTERVAL);
      Assent.LOG.log(Level.WARNING, "cannot check whether work waits too long for a lock, so it keeps waiting: the check needs a free "
          + "connection, and a login role that may read pg_locks and call pg_cancel_backend", cause);
    }
  }

  /** The checks of one local transaction. They run on other threads, so they see neither its connection nor its tenant. */
  final class Watch {
    private final Json target;
    private @Nullable Future<?> next;
    private CompletableFuture<Boolean> latestCheck = CompletableFuture.completedFuture(true);
    private boolean stopped;
    private volatile boolean canceled;

    private Watch(Json target) {
      this.target = target;
    }

    private synchronized void schedule(long millis) {
      if (!stopped) {
        next = Background.after(millis, this::check);
      }
    }

    private void check() {
      CompletableFuture<Boolean> done = new CompletableFuture<>();
      synchronized (this) {
        if (stopped) {
          return;
        }
        latestCheck = done;
      }
      long pauseMillis = LOCK_TIMEOUT_MILLIS;
      try {
        Json reply = database.callUrgently("cancel_overdue", Json.parse(target.string()));
        if (reply.get("canceled").isTrue()) {
          canceled = true;
        }
        pauseMillis = Long.parseLong(reply.get("again_ms").string());
      } catch (SQLException | RuntimeException e) {
        logFailure(e);
      } finally {
        done.complete(true);
      }
      schedule(pauseMillis);
    }

    /** Call it before the transaction ends, or else a check could cancel the connection's next statement. */
    void stop() {
      CompletableFuture<Boolean> inFlight;
      synchronized (this) {
        stopped = true;
        if (next != null) {
          next.cancel(false);
        }
        inFlight = latestCheck;
      }
      inFlight.completeOnTimeout(false, CHECK_WAIT_MILLIS, TimeUnit.MILLISECONDS).join();
    }

    /** Returns whether a check has caused the error. Stop first. */
    boolean caused(SQLException error) {
      return canceled && "57014".equals(error.getSQLState());
    }
  }
}
