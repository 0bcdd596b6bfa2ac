package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;

/**
 * One reading of a session's counters, which show whether a join under shared keys has changed rows. See "Calls" in sdk/sql/README.md.
 *
 * @param tables empty on MySQL
 * @param statements zero on PostgreSQL
 * @param rows zero on PostgreSQL
 */
record WriteCounters(String tables, long statements, long rows) {
  private static final String POSTGRES = Sql.resource("writes/postgres.sql");
  private static final String MYSQL = Sql.resource("writes/mysql.sql");

  static WriteCounters onPostgres(Connection connection) throws SQLException {
    return new WriteCounters(Sql.firstRow(connection, POSTGRES, List.of()).getFirst(), 0, 0);
  }

  /** {@code ownUpdates} is the number of the SDK's own statements that have each changed one row. */
  static WriteCounters onMySql(Connection connection, int ownUpdates) throws SQLException {
    long statements = -ownUpdates;
    long rows = -ownUpdates;
    for (List<String> counter : Sql.rows(connection, MYSQL)) {
      if (counter.get(0).startsWith("Com_")) {
        statements += Long.parseLong(counter.get(1));
      } else {
        rows += Long.parseLong(counter.get(1));
      }
    }
    return new WriteCounters("", statements, rows);
  }

  /** A fall counts too, because after a FLUSH STATUS it can hide a write. */
  boolean showWriteSince(WriteCounters before) {
    return !tables.equals(before.tables) || (statements != before.statements && rows != before.rows);
  }
}
