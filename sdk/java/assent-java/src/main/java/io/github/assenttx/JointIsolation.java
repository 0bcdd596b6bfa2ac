package io.github.assenttx;

import io.github.assenttx.JointDatabase.Kind;
import java.sql.Connection;
import java.sql.SQLException;
import org.jspecify.annotations.Nullable;

/** What a {@link JtaTransaction} has asked for, and the isolation level that follows for each branch. JDBC's numbers rise with strength. */
final class JointIsolation {
  /** Replaces every session's level. */
  private @Nullable JdbcIsolation exact;
  /** Every branch has at least this level. */
  private @Nullable JdbcIsolation minimum;
  /** Whether the minimum also replaces REPEATABLE READ on MySQL and MariaDB. Any other strong level was chosen by someone. */
  private boolean replacesDefault;

  void set(JdbcIsolation level) {
    exact = level;
  }

  boolean guarantees(JdbcIsolation level) {
    return minimum != null && minimum.number >= level.number;
  }

  /** Only the transaction's first request can replace the default. */
  void require(JdbcIsolation level, boolean replacingDefault) {
    replacesDefault = replacingDefault && minimum == null;
    minimum = level;
  }

  /** Returns null if a new branch keeps its session's level. Reading that level costs a round trip, so only a minimum does it. */
  @Nullable JdbcIsolation choose(Connection connection, Kind kind) throws SQLException {
    if (minimum == null) {
      return exact;
    }
    if (exact != null) {
      return exact.number >= minimum.number ? exact : minimum;
    }
    if (isAlwaysMet(minimum, kind)) {
      return null;
    }
    int session = connection.getTransactionIsolation();
    boolean isDefault = (kind == Kind.MYSQL || kind == Kind.MARIADB) && session == Connection.TRANSACTION_REPEATABLE_READ;
    return session < minimum.number || replacesDefault && isDefault ? minimum : null;
  }

  /** PostgreSQL has nothing weaker than READ COMMITTED. */
  static boolean isAlwaysMet(JdbcIsolation level, Kind kind) {
    return kind == Kind.POSTGRESQL && level.number <= Connection.TRANSACTION_READ_COMMITTED;
  }
}
