package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import org.jspecify.annotations.Nullable;

/**
 * Druid ignores a rollback unless it has seen a statement in the transaction. Restoring autocommit then commits whatever was sent below the
 * pool, such as a mark. The rollback may come from a framework or from the pool itself, so Druid must learn of the transaction in advance.
 */
final class Druid {
  private static final String CONNECTION_NAME = "com.alibaba.druid.pool.DruidPooledConnection";
  private static final @Nullable Class<? extends Connection> CONNECTION = find();

  private Druid() {}

  private static @Nullable Class<? extends Connection> find() {
    try {
      return Class.forName(CONNECTION_NAME).asSubclass(Connection.class);
    } catch (ClassNotFoundException e) {
      return null;
    }
  }

  /** Makes Druid honor the next rollback. A request for the metadata counts as a statement there, and needs no round trip. */
  static void announceTransaction(Connection connection) throws SQLException {
    Connection druid = unwrap(connection);
    if (druid != null) { // HikariCP would take the request for work that it must roll back
      druid.getMetaData();
    }
  }

  private static @Nullable Connection unwrap(Connection connection) {
    if (connection.getClass().getName().equals(CONNECTION_NAME)) { // a pool from JNDI may have another class loader
      return connection;
    }
    try {
      return CONNECTION != null && connection.isWrapperFor(CONNECTION) ? connection.unwrap(CONNECTION) : null;
    } catch (SQLException | UnsupportedOperationException e) { // the connection is closed, or hides its pool
      return null;
    }
  }
}
