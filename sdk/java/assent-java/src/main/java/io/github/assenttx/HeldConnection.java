package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.concurrent.Semaphore;
import javax.sql.DataSource;

/** One connection of a pool that cannot be cloned. Calls take turns on it: the schema's functions wait only briefly for locks. */
final class HeldConnection implements Reserve {
  private static final long CHECK_MILLIS = 1000;

  private final DataSource source;
  private final Semaphore turn = new Semaphore(1, true);
  private volatile Connection connection;
  private volatile boolean closed;

  HeldConnection(DataSource source) throws SQLException {
    this.source = source;
    this.connection = source.getConnection();
    Background.after(CHECK_MILLIS, this::check);
  }

  @Override
  public <T> T run(Use<T> use) throws SQLException {
    if (!Deadline.after(WAIT).acquire(turn)) {
      throw new SQLException("the connection for commits is busy, or waits for its replacement from the pool", "08001");
    }
    try {
      connection.setAutoCommit(true);
      return use.on(connection);
    } catch (SQLException e) {
      if (!closed && (connection.isClosed() || !connection.isValid((int) WAIT.toSeconds()))) {
        release();
        connection = source.getConnection();
      }
      throw e;
    } finally {
      if (closed) { // possibly during the replacement
        release();
      }
      turn.release();
    }
  }

  /** Replaces a broken connection before a commit needs it, because the pool may be full by then. */
  private void check() {
    if (closed) {
      return;
    }
    try {
      run(held -> {
        Sql.execute(held, "SELECT 1");
        return true;
      });
    } catch (SQLException | RuntimeException e) {
      Assent.LOG.log(Level.DEBUG, "the connection for commits is unavailable", e);
    }
    Background.after(CHECK_MILLIS, this::check);
  }

  private void release() {
    try {
      connection.close();
    } catch (SQLException e) {
      Assent.LOG.log(Level.DEBUG, "cannot close the connection for commits", e);
    }
  }

  @Override
  public void close() {
    closed = true;
    release();
  }
}
