package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import javax.sql.DataSource;

/**
 * Connections that neither the application nor the work of a branch can take. Queries that wait for a prepared row can fill the
 * application's pool, and only a commit or a rollback releases them.
 */
interface Reserve {
  /** How long a call waits for a connection. The coordinator then retries it. */
  Duration WAIT = Duration.ofSeconds(5);

  /** Statements that run in autocommit mode. */
  interface Use<T> {
    T on(Connection connection) throws SQLException;
  }

  static Reserve open(DataSource source) throws SQLException {
    Reserve cloned = hasHikari() ? ClonedPool.of(source) : null;
    return cloned == null ? new HeldConnection(source) : cloned;
  }

  static <T> T borrow(DataSource source, Use<T> use) throws SQLException {
    try (Connection connection = source.getConnection()) {
      connection.setAutoCommit(true);
      return use.on(connection);
    }
  }

  /** Like {@link #borrow}, but does not wait for a full pool that can be cloned. */
  static <T> T borrowUrgently(DataSource source, Use<T> use) throws SQLException {
    return canClone(source) ? ClonedPool.runOnce(source, use) : borrow(source, use);
  }

  static boolean canClone(DataSource source) {
    try {
      return hasHikari() && ClonedPool.canClone(source);
    } catch (SQLException | RuntimeException e) { // a wrapper may not support the question
      return false;
    }
  }

  private static boolean hasHikari() {
    return Reserve.class.getClassLoader().getResource("com/zaxxer/hikari/HikariDataSource.class") != null;
  }

  <T> T run(Use<T> use) throws SQLException;

  void close();
}
