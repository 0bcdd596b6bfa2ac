package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;

/**
 * Lets the database say which additions to a local transaction have survived its savepoints. Each addition sends a record: a statement
 * whose effect a rollback undoes together with the work around it.
 */
interface Records {
  /** For a database that is not asked, such as a unit test's. Only the rollbacks that the framework reports count there. */
  Records NONE = new Records() {
    @Override
    public void write(int record) {}

    @Override
    public List<Integer> survivors(List<Integer> candidates) {
      return candidates;
    }
  };

  static Records of(Connection connection) throws SQLException {
    if (Dialect.of(connection) != Dialect.POSTGRESQL) {
      return new MySqlRecords(connection);
    }
    return Dialect.isPostgres(connection) ? new PostgresRecords(connection) : NONE;
  }

  void write(int record) throws SQLException;

  /** Reports a rollback to a savepoint whose additions are no longer candidates. */
  default void noteRollback() {}

  /** Returns the candidates that no rollback has undone, in their order, or throws if that is unknown. */
  List<Integer> survivors(List<Integer> candidates) throws SQLException;

  static SQLException endedEarly() {
    return new SQLException("the local transaction ended early, as after a deadlock or a COMMIT or ROLLBACK in plain SQL", "AS011");
  }
}
