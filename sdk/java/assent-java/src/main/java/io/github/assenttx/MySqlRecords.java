package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * Without a grant, a transaction on MySQL can store nothing but savepoints, so a record is one. But releasing an earlier savepoint removes
 * it just as a rollback does. The session's counters tell those apart, unless both have happened in statements that were not reported.
 */
final class MySqlRecords implements Records {
  private final Connection connection;
  private final Map<Integer, Counters> written = new HashMap<>();
  private long reportedRollbacks;

  private record Counters(long unreportedRollbacks, long releases) {}

  MySqlRecords(Connection connection) {
    this.connection = connection;
  }

  @Override
  public void write(int record) throws SQLException {
    written.put(record, counters());
    connection.setSavepoint("assent_added_" + record); // SQL filters, such as Druid's wall, reject the statement
  }

  @Override
  public void noteRollback() {
    reportedRollbacks++;
  }

  @Override
  public List<Integer> survivors(List<Integer> candidates) throws SQLException {
    Counters now = counters();
    Deque<Integer> found = new ArrayDeque<>();
    for (int i = candidates.size() - 1; i >= 0; i--) { // newest first, because a release also removes the later savepoints
      int record = candidates.get(i);
      Counters then = written.getOrDefault(record, now);
      if (then.unreportedRollbacks == now.unreportedRollbacks || release("assent_added_" + record)) {
        found.addFirst(record);
      } else if (then.releases != now.releases) {
        throw new SQLException("cannot tell whether a rollback to a savepoint has undone an operation: use Spring's savepoints or those "
            + "of the DataSource's connection instead of plain SQL, or add operations only after RELEASE SAVEPOINT", "AS011");
      }
    }
    if (found.size() < candidates.size()) { // a lost transaction has lost its records too, and no mark may follow
      if (!release("assent_begun")) {
        throw Records.endedEarly();
      }
      connection.setSavepoint("assent_begun");
    }
    return List.copyOf(found);
  }

  /** Returns whether the savepoint existed. */
  private boolean release(String savepoint) throws SQLException {
    try {
      Sql.execute(connection, "RELEASE SAVEPOINT " + savepoint);
      return true;
    } catch (SQLException e) {
      if (!Sql.lacksSavepoint(e)) {
        throw e;
      }
      return false;
    }
  }

  private Counters counters() throws SQLException {
    Map<String, Long> values = new HashMap<>();
    Sql.rows(connection, "SHOW SESSION STATUS WHERE Variable_name IN ('Com_rollback_to_savepoint', 'Com_release_savepoint')")
        .forEach(row -> values.put(row.get(0), Long.valueOf(row.get(1))));
    return new Counters(values.getOrDefault("Com_rollback_to_savepoint", 0L) - reportedRollbacks,
        values.getOrDefault("Com_release_savepoint", 0L));
  }
}
