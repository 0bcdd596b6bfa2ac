package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;

/** A local transaction on a connection of its own. */
record JdbcTransaction(Connection connection, boolean autoCommit) implements LocalTransaction {
  static JdbcTransaction begin(DataSource source) throws SQLException {
    Connection connection = source.getConnection();
    try {
      JdbcTransaction transaction = new JdbcTransaction(connection, connection.getAutoCommit());
      connection.setAutoCommit(false);
      return transaction;
    } catch (Throwable e) {
      connection.close();
      throw e;
    }
  }

  @Override
  public void end(End how) throws SQLException {
    try (connection) {
      if (how == End.COMMIT) {
        connection.commit();
      } else {
        Sql.rollBack(connection);
      }
      connection.setAutoCommit(autoCommit); // only after a success: it would commit an open transaction
    }
  }

  /** Returns the connection once its transaction has ended. That spares the round trip of a ROLLBACK. */
  void close() throws SQLException {
    try (connection) {
      if (connection.getAutoCommit() != autoCommit) {
        connection.setAutoCommit(autoCommit);
      }
    }
  }

  /** Closes the session. The rollback then fails, which makes the pool evict the connection. */
  void discard() throws SQLException {
    Sql.Reset eviction = () -> end(End.ROLLBACK);
    try (eviction) {
      try {
        connection.abort(Runnable::run);
      } catch (SQLException | RuntimeException e) { // a pool need not support that
        Sql.session(connection).close();
      }
    }
  }
}
