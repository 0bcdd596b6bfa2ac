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
        connection.rollback();
      }
      connection.setAutoCommit(autoCommit); // only after a success: it would commit an open transaction
    }
  }
}
