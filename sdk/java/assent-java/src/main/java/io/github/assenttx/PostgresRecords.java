package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

/**
 * A local setting holds {@code zero} plus the number of records. Each value is also locked, because RESET ALL erases the setting.
 * docs/internals/savepoints.md explains the method.
 */
final class PostgresRecords implements Records {
  /** All sessions share the server's lock table, so later records open a cursor instead. */
  private static final int MAX_LOCKS = 128;
  private static final String VALUE = "nullif(current_setting('assent.added', true), '')::bigint";
  /** Identifies the transaction, without assigning it an id. */
  private static final String BEGAN = "extract(epoch FROM now())::text";

  private final Connection connection;
  /** Random, because a test's transaction can outlast many local commits. */
  private final long zero = ThreadLocalRandom.current().nextLong(1, Integer.MAX_VALUE) << 32;
  private final String cursorPrefix = "assent_" + (zero >> 32) + "_";
  private final List<Kept> kept = new ArrayList<>();
  private boolean inDoubt;

  private record Kept(int record, String began) {}

  private record Reading(long value, String began) {}

  PostgresRecords(Connection connection) {
    this.connection = connection;
  }

  @Override
  public void write(int record) throws SQLException {
    try {
      Reading counted = increment();
      kept.add(new Kept(record, counted.began));
      if (kept.size() > MAX_LOCKS) {
        Sql.execute(connection, "DECLARE " + cursorPrefix + kept.size() + " CURSOR FOR SELECT");
      }
    } catch (SQLException e) {
      // After an earlier error, only a rollback to an earlier savepoint can save the transaction.
      if (!Sql.isRollbackOnly(e)) {
        throw e;
      }
    }
  }

  @Override
  public List<Integer> survivors(List<Integer> candidates) throws SQLException {
    if (!dropUndone(read(VALUE, "").value)) {
      readLocks();
    }
    if (inDoubt) {
      throw new SQLException("cannot tell which operations have survived, because the local transaction ended early, as after a COMMIT "
          + "or ROLLBACK in plain SQL, or ran RESET ALL and CLOSE ALL", "AS011");
    }
    return kept.stream().map(Kept::record).filter(candidates::contains).toList();
  }

  private Reading increment() throws SQLException {
    if (!kept.isEmpty()) {
      Reading next = set(VALUE + " + 1");
      if (dropUndone(next.value - 1)) {
        return next;
      }
      readLocks();
    }
    return set(String.valueOf(zero + kept.size() + 1));
  }

  private Reading set(String expression) throws SQLException {
    return read("value", "FROM (SELECT " + expression + " AS value OFFSET 0) AS counter, set_config('assent.added', value::text, true), "
        + "pg_try_advisory_xact_lock_shared(least(value, (value >> 32 << 32) + " + MAX_LOCKS + "))");
  }

  /** Returns false if the value is not this counter's. */
  private boolean dropUndone(long value) {
    if (value < zero || value > zero + kept.size()) {
      return false;
    }
    kept.subList((int) (value - zero), kept.size()).clear();
    return true;
  }

  /** A missing lock proves a rollback only if this transaction had taken it. CLOSE ALL removes all cursors. */
  private void readLocks() throws SQLException {
    Reading count = read("max(n)", "FROM (SELECT objid::bigint AS n FROM pg_locks "
        + "WHERE locktype = 'advisory' AND pid = pg_backend_pid() AND objsubid = 1 AND classid = " + (zero >> 32)
        + " UNION ALL SELECT split_part(name, '_', 3)::bigint FROM pg_cursors WHERE starts_with(name, '" + cursorPrefix + "')) AS held");
    inDoubt |= count.value < kept.size() && (count.value == MAX_LOCKS || !kept.get((int) count.value).began.equals(count.began));
    dropUndone(zero + count.value);
  }

  private Reading read(String number, String from) throws SQLException {
    List<String> row = Sql.rows(connection, "SELECT coalesce(" + number + ", 0), " + BEGAN + " " + from).get(0);
    return new Reading(Long.parseLong(row.get(0)), row.get(1));
  }
}
