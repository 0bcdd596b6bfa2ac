package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * Detects what stored routines on MySQL hide from an XA transaction, which rejects some statements that a plain one accepts. If a
 * routine's handler catches that error, the branch goes on without the routine's writes. The queries are those of internal/sdk/routine.
 */
final class Routines {
  /** Counts every procedure, and each function that may catch an error, if the account has a privilege on it. */
  private static final String SEARCH = """
      SELECT count(*) FROM information_schema.routines
      WHERE routine_schema NOT IN ('mysql', 'sys') AND LEFT(routine_name, 8) <> 'assent_v'
      AND (routine_type <> 'FUNCTION'
        OR COALESCE(LOWER(routine_definition) REGEXP '(^|[^[:alnum:]_])(handler|do)[^[:alnum:]_]', TRUE))""";
  /** The counters include the statements that have failed, and those inside routines. */
  private static final String REJECTED_IN_XA = """
      SHOW SESSION STATUS WHERE Value <> '0' AND (Variable_name IN ('Com_begin', 'Com_commit', 'Com_rollback', 'Com_truncate',
          'Com_lock_tables', 'Com_rename_table', 'Com_analyze', 'Com_optimize', 'Com_check', 'Com_repair', 'Com_flush', 'Com_grant',
          'Com_revoke')
        OR Variable_name LIKE 'Com_alter%' OR Variable_name LIKE 'Com_create%' OR Variable_name LIKE 'Com_drop%')""";
  /** A search is slow among many routines, and it is safe to overlook that one has been dropped. */
  private static final Duration FOUND_LIFETIME = Duration.ofMinutes(1);
  private static final Duration NOT_FOUND_LIFETIME = Duration.ofSeconds(1);

  private volatile @Nullable Result latest;

  private record Result(boolean found, Deadline expiry) {}

  /** Returns what {@link #mayHideErrors} would, or null if that needs a query. */
  @Nullable Boolean recentResult() {
    Result result = latest;
    return result == null || result.expiry.hasPassed() ? null : result.found;
  }

  /** Returns whether the pool's account can see a routine that may catch an error, in any schema. */
  boolean mayHideErrors(Connection connection) throws SQLException {
    Boolean found = recentResult();
    if (found == null) {
      found = !"0".equals(Sql.firstValue(connection, SEARCH));
      latest = new Result(found, Deadline.after(found ? FOUND_LIFETIME : NOT_FOUND_LIFETIME));
    }
    return found;
  }

  /** Returns how many statements the session has tried that an XA transaction rejects. */
  static long countRejected(Connection connection) throws SQLException {
    return Sql.rows(connection, REJECTED_IN_XA).stream().mapToLong(row -> Long.parseLong(row.get(1))).sum();
  }

  /** Fails if that number has risen. FLUSH STATUS in any session lowers it. */
  static void checkRejected(Connection connection, long before) throws SQLException {
    if (countRejected(connection) > before) {
      throw new AssentException("the work has run a statement such as START TRANSACTION, COMMIT or CREATE TEMPORARY TABLE, which an XA "
          + "transaction rejects: remove that statement from the procedure, or call the procedure in a local commit", null);
    }
  }
}
