package io.github.assenttx.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.function.Supplier;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Sets the savepoint by which the mark notices that MySQL or MariaDB has rolled back a transaction, as they do after a deadlock. If the
 * application catches that error, its next statement begins a new transaction, which must not decide the operations of the lost one.
 */
final class RollbackDetector {
  /** Null until the kind of database is known. */
  private volatile @Nullable Boolean needed;

  /** Asks on another connection if the question could make the transaction's own connection choose its database too early. */
  void beforeBegin(LazyConnections lazy) {
    if (needed == null && lazy.mayBeLazy() && !TransactionSynchronizationManager.hasResource(lazy.source())) {
      try (Connection connection = lazy.source().getConnection()) {
        detect(connection);
      } catch (SQLException | RuntimeException e) { // as when a routing source has no default
        LogFactory.getLog(RollbackDetector.class).debug("cannot ask for the kind of database", e);
      }
    }
  }

  /** Returns why a needed savepoint is missing, or null. It never throws, because Spring would leave the transaction open. */
  @Nullable SQLException begin(Supplier<Connection> connection) {
    try {
      if (needed == null) {
        detect(connection.get());
      }
      if (isOnMySql()) {
        connection.get().setSavepoint("assent_begun"); // SQL filters, such as Druid's wall, reject the statement
      }
      return null;
    } catch (SQLException | RuntimeException e) {
      String message = "cannot set the savepoint that a local commit needs: " + e.getMessage();
      LogFactory.getLog(RollbackDetector.class).debug(message, e);
      return isOnMySql() ? new SQLException(message, e instanceof SQLException sql ? sql.getSQLState() : null, e) : null;
    }
  }

  private void detect(Connection connection) throws SQLException {
    needed = connection.getMetaData().getDatabaseProductName().matches("MySQL.*|MariaDB.*");
  }

  /** Returns whether the database is known to be MySQL or MariaDB. */
  boolean isOnMySql() {
    return Boolean.TRUE.equals(needed);
  }

  /** Returns false once the database is known to need no savepoint. */
  boolean mayBeNeeded() {
    return !Boolean.FALSE.equals(needed);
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
