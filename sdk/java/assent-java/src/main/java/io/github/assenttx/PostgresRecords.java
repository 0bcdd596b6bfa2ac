package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.UUID;

/**
 * A record is a word in a local setting, and also a cursor. A rollback removes both, while RESET ALL and CLOSE ALL each remove only one.
 * Its name is unique, because a test's transaction can outlast many local commits.
 */
final class PostgresRecords implements Records {
  private static final String BEGAN = "extract(epoch FROM now())::text";
  private static final String SETTING = "current_setting('assent.added', true)";

  private final Connection connection;
  private final String prefix = "assent_" + UUID.randomUUID().toString().replace("-", "") + "_";
  /** The start times of the transactions in which statements ran. */
  private final Set<String> transactions = new HashSet<>();

  PostgresRecords(Connection connection) {
    this.connection = connection;
  }

  @Override
  public void write(int record) throws SQLException {
    String name = prefix + record;
    try {
      query("DECLARE " + name + " CURSOR FOR SELECT; ",
          "set_config('assent.added', concat(" + SETTING + ", ' " + name + "'), true) IS NULL"); // the growing list need not come back
    } catch (SQLException e) {
      // After an earlier error, only a rollback to an earlier savepoint can save the transaction.
      if (!Sql.isRollbackOnly(e)) {
        throw e;
      }
    }
  }

  @Override
  public List<Integer> survivors(List<Integer> candidates) throws SQLException {
    String names = query("", "concat(" + SETTING + ", ' ', (SELECT string_agg(name, ' ') FROM pg_cursors))");
    if (transactions.size() > 1) {
      throw Records.endedEarly();
    }
    Set<String> found = new HashSet<>(List.of(names.split(" ")));
    return candidates.stream().filter(record -> found.contains(prefix + record)).toList();
  }

  private String query(String before, String expression) throws SQLException {
    List<String> row = Sql.rows(connection, before + "SELECT " + BEGAN + ", " + expression).get(0);
    transactions.add(row.get(0));
    return row.get(1);
  }
}
