package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.Future;
import org.jspecify.annotations.Nullable;

/**
 * Closes the connection of code that still runs when its local commit has run out of time. That frees the code's row locks, and its place
 * in the pool. The code runs on the caller's thread, so the call must still wait for it.
 */
final class Expiry {
  /** How long the code may take to end by itself, which saves its connection. */
  private static final long GRACE_MILLIS = 1000;

  private final Connection connection;
  private final boolean postgres;
  private final String service;
  private final Json response;
  private final TxOptions options;
  private boolean stopped;
  private boolean fired;
  private @Nullable AbortedException thrown;

  Expiry(Connection connection, String service, Json response, TxOptions options) throws SQLException {
    this.connection = connection;
    this.postgres = Dialect.isPostgres(connection);
    this.service = service;
    this.response = response;
    this.options = options;
  }

  static AbortedException tooSlow(String service, Json response, TxOptions options, @Nullable Throwable cause) {
    String message = "the function ended too late, so nothing has committed: shorten the function, or raise both the idle timeout of "
        + options.idleTimeout.toMillis() + " ms and the timeout in TxOptions";
    Transaction.Abort abort = new Transaction.Abort("IDLE_TIMEOUT", message, service, false);
    return new AbortedException(response.get("id").string(), abort, AbortedException.Cause.UNKNOWN, cause);
  }

  /** Calls the code. If the code loses its connection, {@link #tooSlow} replaces its value or its SQL error. */
  <T extends @Nullable Object, E extends Throwable, F extends Throwable> T call(Deadline end, ReservedCommit.Code<T, E, F> code)
      throws E, F {
    if (!response.get("mark").isObject()) { // a recorder has no time limit
      return code.call();
    }
    long millisLeft = Duration.ofNanos(end.nanos() - System.nanoTime()).toMillis(); // whether or not the thread is interrupted
    Future<?> timer = Background.after(millisLeft + GRACE_MILLIS, this::fire);
    T value;
    try {
      value = code.call();
    } catch (Throwable failure) {
      if (stop(timer) && Sql.cause(failure, SQLException.class, e -> true) != null) {
        thrown = tooSlow(service, response, options, failure);
        throw thrown;
      }
      throw failure;
    }
    if (stop(timer)) {
      thrown = tooSlow(service, response, options, null);
      throw thrown;
    }
    return value;
  }

  /** Repeats the exception with which {@link #call} has reported the closed connection, if it has. */
  void rethrow() {
    if (thrown != null) {
      throw thrown;
    }
  }

  /** Returns whether the connection was closed. It waits for {@link #fire}, which must not reach the connection's next user. */
  private synchronized boolean stop(Future<?> timer) {
    timer.cancel(false);
    stopped = true;
    return fired;
  }

  private synchronized void fire() {
    if (stopped) {
      return;
    }
    fired = true;
    if (postgres) {
      Sql.cancelOnPostgres(connection);
    }
    try {
      connection.abort(Runnable::run);
      Sql.rollBack(connection); // whose failure makes the pool evict the connection
    } catch (SQLException | RuntimeException e) {
      Assent.LOG.log(Level.DEBUG, "the connection of a local commit that has run out of time is closed", e);
    }
  }
}
