package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;

/**
 * The mark of a submission that precedes its local transaction. The mark must commit only in the transaction in which the function began.
 * On MySQL and MariaDB, the mark itself checks that with the savepoint {@code assent_begun}. On PostgreSQL, a local setting shows it,
 * because a savepoint would make the function's writes a subtransaction, and forbid SET TRANSACTION.
 */
record ReservedMark(Connection connection, boolean postgres, Json response, TxOptions options, Deadline expiry) {
  private static final String ENDED = "the function's transaction ended early, as after a deadlock, or a COMMIT, ROLLBACK or RESET ALL "
      + "in plain SQL";

  /** Must precede the function. */
  static ReservedMark begin(Connection connection, Json response, TxOptions options, Deadline expiry) throws SQLException {
    boolean postgres = Dialect.isPostgres(connection);
    if (postgres) {
      Sql.execute(connection, "SET LOCAL assent.reserved = 'on'");
    }
    return new ReservedMark(connection, postgres, response, options, expiry);
  }

  /** Checks the transaction and its deferred constraints, and writes the mark, all in one round trip. */
  void write(String service, boolean lateConstraints) throws SQLException {
    String mark = response.get("mark").get("sql").string(); // empty with a recorder
    boolean intact = true;
    try {
      if (postgres) {
        String constraints = lateConstraints ? "" : "SET CONSTRAINTS ALL IMMEDIATE; ";
        intact = "on".equals(Sql.firstValue(connection, "SELECT current_setting('assent.reserved', true); " + constraints + mark));
      } else if (!mark.isEmpty()) {
        Sql.execute(connection, mark);
      }
    } catch (SQLException e) {
      // Above read committed, the row of the coordinator's check causes a serialization failure.
      if ("AS012".equals(e.getSQLState()) || "40001".equals(e.getSQLState()) && expiry.hasPassed()) {
        throw Expiry.tooSlow(service, response, options, e);
      }
      throw explain(e, service);
    }
    if (!intact) {
      throw new SQLException(ENDED, "AS011");
    }
  }

  private SQLException explain(SQLException e, String service) {
    String state = String.valueOf(e.getSQLState());
    if (state.equals("AS011")) {
      return new SQLException(postgres ? "the function wrote nothing to the database, or ended its transaction: check that it writes "
          + "through the given transaction, not the pool, and that its write matched a row; use submit only if there is no local work"
          : ENDED, state, e);
    }
    if (Sql.isRollbackOnly(e)) {
      return new SQLException("the function has ignored an SQL error: " + Sql.message(e), "AS011", e);
    }
    return Sql.lacksMark(e) ? LocalCommit.markFailure(e, service, response) : e; // which may be about a deferred constraint
  }
}
