package io.github.assenttx;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTimeoutException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import org.jspecify.annotations.Nullable;

/**
 * Keeps one connection of the deciding database for the joint commits that have not used that database.
 *
 * <p>Such a commit needs the connection last, while it holds other connections and row locks. The pool may be empty because all its users
 * wait for just those. So the commit takes the reserve or a connection of the pool, whichever comes first.
 */
final class DeciderReserve {
  /** The reserve stays younger than a server's idle timeout, and than a pool's threshold for leaks. */
  private static final long RENEWAL_MILLIS = 1000;
  private static final Duration SECOND_CONNECTION_TIMEOUT = Duration.ofSeconds(1);
  private static final int VALIDATION_SECONDS = 5;

  private final JointDatabase database;
  private final Queue<CompletableFuture<Connection>> waiting = new ArrayDeque<>();
  /** The reserve, even while it is lent. An older one returns to the pool after its use. */
  private @Nullable Connection current;
  /** The reserve, unless it is lent. */
  private @Nullable Connection idle;
  private boolean started;
  private boolean closed;
  /** Whether the pool has lent two connections at once. Otherwise the reserve could be its only one. */
  private volatile boolean hasRoom;

  DeciderReserve(JointDatabase database) {
    this.database = database;
  }

  synchronized void start() {
    if (!started) {
      started = true;
      Background.after(0, () -> renew(RENEWAL_MILLIS));
    }
  }

  /** The old reserve serves until the new one is there, because an empty pool is when it is needed. */
  private void renew(long retryMillis) {
    if (isClosed()) {
      return;
    }
    long delay = RENEWAL_MILLIS;
    Connection fresh = null;
    try {
      if (database.mayPrepare()) { // another database has turned out to decide
        replace(null);
        return;
      }
      fresh = database.source.getConnection();
      if (!hasRoom) {
        delay = retryMillis; // each attempt stalls a pool of one connection
        await(requestFromPool(new CompletableFuture<>()), Deadline.after(SECOND_CONNECTION_TIMEOUT)).close();
        hasRoom = true;
        delay = RENEWAL_MILLIS;
      }
      replace(fresh);
    } catch (Throwable e) {
      release(fresh);
      Assent.LOG.log(Level.DEBUG, () -> "cannot take a reserve connection of " + database.service + ": " + e);
    }
    long nextRetryMillis = Math.max(retryMillis, 2 * delay);
    Background.after(delay, () -> renew(nextRetryMillis));
  }

  void replace(@Nullable Connection fresh) {
    Connection old;
    synchronized (this) {
      old = idle;
      idle = null;
      current = closed ? null : fresh;
    }
    if (old != null && !evictIfBroken(old)) {
      release(old);
    }
    if (fresh != null) {
      giveBack(fresh);
    }
  }

  /** Returns a connection, which the caller must close or {@linkplain #giveBack give back}. */
  Connection take(Deadline deadline) throws SQLException {
    while (true) {
      CompletableFuture<Connection> request = new CompletableFuture<>();
      synchronized (this) {
        if (idle == null) {
          waiting.add(requestFromPool(request));
        } else {
          request.complete(idle);
          idle = null;
        }
      }
      Connection connection;
      try {
        connection = await(request, deadline);
      } finally {
        synchronized (this) {
          waiting.remove(request);
        }
      }
      if (!isCurrent(connection) || !evictIfBroken(connection)) {
        return connection;
      }
    }
  }

  /** Takes back a connection that has no transaction, and is as its pool has lent it. */
  void giveBack(Connection connection) {
    synchronized (this) {
      if (connection == current) {
        while (!waiting.isEmpty()) {
          if (waiting.remove().complete(connection)) {
            return;
          }
        }
        idle = connection;
        return;
      }
    }
    release(connection);
  }

  synchronized boolean isCurrent(Connection connection) {
    return connection == current;
  }

  /** A pool cannot withdraw a request, so another thread waits there, and returns a connection that comes too late. */
  private CompletableFuture<Connection> requestFromPool(CompletableFuture<Connection> request) {
    Background.WORKERS.execute(() -> {
      try {
        Connection connection = database.source.getConnection();
        if (!request.complete(connection)) {
          release(connection);
        }
      } catch (Throwable e) {
        request.completeExceptionally(e);
      }
    });
    return request;
  }

  private Connection await(CompletableFuture<Connection> request, Deadline deadline) throws SQLException {
    try {
      return request.get(deadline.millisLeft(), MILLISECONDS);
    } catch (ExecutionException e) {
      throw e.getCause() instanceof SQLException failure ? failure : new SQLException(String.valueOf(e.getCause()), e.getCause());
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      abandon(request);
      throw new SQLException("the wait for a connection of " + database.service + " was interrupted", e);
    } catch (TimeoutException e) {
      abandon(request);
      throw new SQLTimeoutException("TRANSACTION_TIMEOUT: the pool of " + database.service + " has had no free connection", e);
    }
  }

  private void abandon(CompletableFuture<Connection> request) {
    request.cancel(false);
    request.thenAccept(this::giveBack); // if the connection has come just now
  }

  /** A pool lends a connection that has just come back without a check, so it must see a broken one fail. */
  private boolean evictIfBroken(Connection connection) {
    try {
      if (connection.isValid(VALIDATION_SECONDS)) {
        return false;
      }
    } catch (SQLException | RuntimeException e) {
      Assent.LOG.log(Level.DEBUG, () -> "cannot check the reserve connection of " + database.service + ": " + e);
    }
    forget(connection);
    try {
      if (connection.isClosed()) { // a pool that has reclaimed the connection may have lent its session to another thread
        connection.close();
      } else {
        new JdbcTransaction(connection, false).discard();
      }
    } catch (SQLException | RuntimeException e) {
      Assent.LOG.log(Level.DEBUG, () -> "the reserve connection of " + database.service + " was broken: " + e);
    }
    return true;
  }

  private void release(@Nullable Connection connection) {
    try (connection) {
      forget(connection);
    } catch (SQLException | RuntimeException e) {
      Assent.LOG.log(Level.DEBUG, () -> "cannot return a connection of " + database.service + ": " + e);
    }
  }

  /** Precedes the closing of a lent connection, because a pool may lend the same object again. */
  synchronized void forget(@Nullable Connection connection) {
    if (connection == current) {
      current = null;
    }
  }

  private synchronized boolean isClosed() {
    return closed;
  }

  void close() {
    synchronized (this) {
      closed = true;
    }
    replace(null);
  }
}
