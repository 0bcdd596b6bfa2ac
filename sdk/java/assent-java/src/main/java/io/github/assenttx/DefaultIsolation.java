package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.concurrent.atomic.AtomicBoolean;

/** Warns once if branches on PostgreSQL run at READ COMMITTED, although the application's other transactions get a stricter level. */
final class DefaultIsolation {
  private final AtomicBoolean checked = new AtomicBoolean();

  /** Call it for a branch whose level the application has not chosen. Only the first branch pays for the query. */
  void check(Connection connection) throws SQLException {
    if (checked.get()) {
      return;
    }
    String level = String.valueOf(Sql.firstValue(connection, "SHOW default_transaction_isolation"));
    if (!checked.getAndSet(true) && !level.startsWith("read ")) {
      Assent.LOG.log(Level.WARNING, "ISOLATION_LOWERED: the connection's default isolation level is " + level + ", but branches run at "
          + "read committed: choose their level with Database.withIsolation, or with assent.isolation in Spring");
    }
  }
}
