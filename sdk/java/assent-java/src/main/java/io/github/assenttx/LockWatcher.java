package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.jspecify.annotations.Nullable;

/**
 * Cancels a participant's statement that has waited too long for a lock. It takes the place of the lock timeout in a database whose
 * functions could catch that timeout; see "Watching lock waits" in sdk/sql/README.md. While those checks hang or fail, the protocol's
 * cancel request limits the statement instead.
 */
final class LockWatcher {
  /** The default of a request's {@code lock_timeout_ms}. */
  private static final long LOCK_TIMEOUT_MILLIS = 2000;
  /** A slower check is still waiting for its connection, and will no longer find the transaction. */
  private static final long CHECK_WAIT_MILLIS = 1000;
  private static final Duration LOG_INTERVAL = Duration.ofMinutes(1);
  private static final long GUARD_INTERVAL_MILLIS = 1000;
  private static final Duration SLOW_CHECK = Duration.ofSeconds(4);
  /** The statement timeout of work that is not watched. It is not final, so that tests can shorten it. */
  private static volatile Duration uncheckedLimit = Duration.ofSeconds(20);

  private final Database database;
  /** Checks run one at a time, so that those that hang cannot take all connections for commits. */
  private final Semaphore turn = new Semaphore(1, true);
  private @Nullable Deadline quietUntil;

  LockWatcher(Database database) {
    this.database = database;
  }

  /** Starts to watch the work, if the reply of {@code enter_watched} asks for that. */
  Watch start(Json entered, LocalWork work) {
    Watch watch = new Watch(entered.get("watch"), work);
    if (!entered.get("watch").isNull()) {
      watch.schedule(LOCK_TIMEOUT_MILLIS);
    }
    return watch;
  }

  private synchronized void logFailure(Exception cause) {
    if (quietUntil == null || quietUntil.hasPassed()) {
      quietUntil = Deadline.after(LOG_INTERVAL);
      Assent.LOG.log(Level.WARNING, "cannot check whether work waits too long for a lock, so its statement is canceled after 20 s: "
          + "the check needs a free connection, and a login role that may read pg_locks and call pg_cancel_backend", cause);
    }
  }

  /** The checks of one local transaction. They run on other threads, so they see neither its connection nor its tenant. */
  final class Watch {
    private final Json target;
    private final LocalWork work;
    private @Nullable Future<?> next;
    private @Nullable Future<?> nextGuard;
    private Deadline checkIsSlow = Deadline.after(SLOW_CHECK);
    /** When the work will have been without a successful check for too long. Null after a successful one. */
    private @Nullable Deadline uncheckedTooLong;
    private CompletableFuture<Boolean> latestCheck = CompletableFuture.completedFuture(true);
    private volatile boolean stopped;
    private volatile boolean canceled;

    private Watch(Json target, LocalWork work) {
      this.target = target;
      this.work = work;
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
        checkIsSlow = Deadline.after(SLOW_CHECK);
        if (uncheckedTooLong == null) {
          uncheckedTooLong = Deadline.after(uncheckedLimit);
        }
        if (nextGuard == null) {
          nextGuard = Background.after(GUARD_INTERVAL_MILLIS, this::guard);
        }
      }
      long pauseMillis = LOCK_TIMEOUT_MILLIS;
      turn.acquireUninterruptibly();
      try {
        if (stopped) {
          return;
        }
        Json reply = database.callUrgently("cancel_overdue", Json.parse(target.string()));
        if (reply.get("canceled").isTrue()) {
          canceled = true;
        }
        pauseMillis = Long.parseLong(reply.get("again_ms").string());
        synchronized (this) {
          uncheckedTooLong = null;
        }
      } catch (SQLException | RuntimeException e) {
        logFailure(e);
      } finally {
        turn.release();
        done.complete(true);
      }
      schedule(pauseMillis);
    }

    /**
     * Limits the running statement while no check succeeds. Blocked work may hold all of a pooler's connections. It holds the monitor, so
     * that {@link #stop} waits for its cancel request.
     */
    private synchronized void guard() {
      if (stopped) {
        return;
      }
      if (!latestCheck.isDone() && checkIsSlow.hasPassed()) {
        logFailure(new TimeoutException("the check gets no connection, so a pooler's pool is probably full"));
      }
      Deadline statementTooLong = new Deadline(work.statementBegan() + uncheckedLimit.toNanos());
      if (uncheckedTooLong != null && uncheckedTooLong.hasPassed() && statementTooLong.hasPassed()) {
        canceled = true;
        work.cancelStatement();
        uncheckedTooLong = Deadline.after(uncheckedLimit); // the server ignores a request between statements
      }
      nextGuard = Background.after(GUARD_INTERVAL_MILLIS, this::guard);
    }

    /** Call it before the transaction ends, or else a check could cancel the connection's next statement. */
    void stop() {
      CompletableFuture<Boolean> inFlight;
      synchronized (this) {
        stopped = true;
        if (next != null) {
          next.cancel(false);
        }
        if (nextGuard != null) {
          nextGuard.cancel(false);
        }
        inFlight = latestCheck;
      }
      inFlight.completeOnTimeout(false, CHECK_WAIT_MILLIS, TimeUnit.MILLISECONDS).join();
    }

    /** Returns whether the watch has caused the error. Stop first. */
    boolean caused(SQLException error) {
      return canceled && "57014".equals(error.getSQLState());
    }
  }
}
