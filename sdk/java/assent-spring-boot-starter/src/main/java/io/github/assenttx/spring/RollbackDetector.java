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

  /** Returns why a needed savepoint is missing, or null. It never throws, because Spring would leave the transaction open. */
  @Nullable SQLException begin(ConnectionHolder holder) {
    try {
      if (needed == null) {
        needed = holder.getConnection().getMetaData().getDatabaseProductName().matches("MySQL.*|MariaDB.*");
      }
      if (isOnMySql()) {
        holder.getConnection().setSavepoint("assent_begun"); // SQL filters, such as Druid's wall, reject the statement
      }
      return null;
    } catch (SQLException | RuntimeException e) {
      String message = "cannot set the savepoint that a local commit needs: " + e.getMessage();
      LogFactory.getLog(RollbackDetector.class).debug(message, e);
      return isOnMySql() ? new SQLException(message, e instanceof SQLException sql ? sql.getSQLState() : null, e) : null;
    }
  }

  /** Returns whether {@link #begin} has found MySQL or MariaDB. */
  boolean isOnMySql() {
    return Boolean.TRUE.equals(needed);
  }

  /** Undoes {@link #begin}, because an XA transaction cannot start inside another transaction. */
  void withdraw(ConnectionHolder holder) {
    if (!isOnMySql()) {
      return;
    }
    try (Statement statement = holder.getConnection().createStatement()) {
      statement.execute("ROLLBACK");
    } catch (SQLException e) { // the branch's first statement reports the cause
      LogFactory.getLog(RollbackDetector.class).debug("cannot remove the savepoint of a local commit", e);
    }
  }
}
