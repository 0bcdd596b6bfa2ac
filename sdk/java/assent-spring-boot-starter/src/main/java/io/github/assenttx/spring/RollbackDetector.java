package io.github.assenttx.spring;

import java.sql.SQLException;
import java.sql.Statement;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.ConnectionHolder;

/**
 * Sets the savepoint by which the mark notices that MySQL or MariaDB has rolled back a transaction, as they do after a deadlock. If the
 * application catches that error, its next statement begins a new transaction, which must not decide the operations of the lost one.
 */
final class RollbackDetector {
  /** Remembered, so that a lazy connection to PostgreSQL stays lazy. */
  private volatile @Nullable Boolean needed;

  /** Never throws, because Spring would leave the transaction open. After a failure, the mark fails too. */
  void begin(ConnectionHolder holder) {
    try {
      execute(holder, "SAVEPOINT assent_begun");
    } catch (SQLException | RuntimeException e) {
      LogFactory.getLog(RollbackDetector.class).debug("cannot set the savepoint of a local commit", e);
    }
  }

  /** Returns whether {@link #begin} has found MySQL or MariaDB. */
  boolean isOnMySql() {
    return Boolean.TRUE.equals(needed);
  }

  /** Undoes {@link #begin}, because an XA transaction cannot start inside another transaction. */
  void withdraw(ConnectionHolder holder) {
    try {
      execute(holder, "ROLLBACK");
    } catch (SQLException e) { // the branch's first statement reports the cause
      LogFactory.getLog(RollbackDetector.class).debug("cannot remove the savepoint of a local commit", e);
    }
  }

  private void execute(ConnectionHolder holder, String sql) throws SQLException {
    if (needed == null) {
      needed = holder.getConnection().getMetaData().getDatabaseProductName().matches("MySQL.*|MariaDB.*");
    }
    if (isOnMySql()) {
      try (Statement statement = holder.getConnection().createStatement()) {
        statement.execute(sql);
      }
    }
  }
}
