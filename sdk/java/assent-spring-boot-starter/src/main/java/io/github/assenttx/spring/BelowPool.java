package io.github.assenttx.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;

/** The starter sends its own SQL below a pool's filters, because Druid's wall would reject it. State still goes through the pool. */
final class BelowPool {
  private BelowPool() {}

  static Connection session(Connection pooled) {
    try {
      return Objects.requireNonNullElse(pooled.unwrap(Connection.class), pooled);
    } catch (SQLException | UnsupportedOperationException e) { // the pool hides its connections
      return pooled;
    }
  }
}
