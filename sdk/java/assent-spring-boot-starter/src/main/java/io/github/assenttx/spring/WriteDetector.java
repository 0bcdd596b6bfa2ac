package io.github.assenttx.spring;

import io.github.assenttx.Assent;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.sql.Statement;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.JdbcTransactionObjectSupport;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Asks the database whether a local transaction has changed rows. It needs no privilege, and a locking read does not count. */
final class WriteDetector {
  /** A locking read also gets a transaction id, and an UPDATE that matches no row also locks its table. Only a write does both. */
  private static final String POSTGRES_HAS_WRITTEN = """
      SELECT CASE WHEN txid_current_if_assigned() IS NULL THEN false ELSE EXISTS (
        SELECT 1 FROM pg_locks l JOIN pg_class c ON c.oid = l.relation
        WHERE l.pid = pg_backend_pid() AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
          AND c.relkind = 'r' AND c.relpersistence <> 't') END""";

  private static final String MYSQL_COUNTERS = resource("writes/mysql.sql");

  /** A write raises both. A query's internal temporary table raises only the rows, and an UPDATE without a match only the statements. */
  private record Counters(long statements, long rows) {}

  private final Supplier<Connection> source;
  private final @Nullable Counters atBegin;

  private WriteDetector(Supplier<Connection> source, @Nullable Counters atBegin) {
    this.source = source;
    this.atBegin = atBegin;
  }

  /** Returns a file of sdk/sql, which is in the client's jar. */
  private static String resource(String name) {
    try {
      return new ClassPathResource(name, Assent.class).getContentAsString(StandardCharsets.UTF_8);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  /** Watches a transaction that has just begun. Returns null if that transaction does not use JDBC. */
  static @Nullable WriteDetector begin(TransactionExecution transaction) throws SQLException {
    JdbcTransactionObjectSupport jdbc = BoundConnections.ownerOf(transaction);
    if (jdbc == null || !jdbc.hasConnectionHolder()) {
      return null;
    }
    ConnectionHolder holder = jdbc.getConnectionHolder();
    for (var resource : TransactionSynchronizationManager.getResourceMap().entrySet()) {
      if (resource.getValue() == holder) {
        // A lazy connection must stay lazy, because the application may not have chosen its database yet.
        boolean lazy = resource.getKey() instanceof DataSource source && LazyConnections.isLazy(source);
        return lazy ? new WriteDetector(holder::getConnection, null) : watch(holder::getConnection);
      }
    }
    return null;
  }

  /** Watches the transaction that has just begun on a connection. */
  static WriteDetector watch(Supplier<Connection> source) throws SQLException {
    boolean counted = source.get().getMetaData().getDatabaseProductName().matches("MySQL.*|MariaDB.*");
    return new WriteDetector(source, counted ? counters(source.get()) : null);
  }

  /** Throws if the database cannot say. The transaction can then still commit. */
  boolean hasWritten() throws SQLException {
    Connection connection = source.get();
    if (atBegin != null) {
      Counters now = counters(connection);
      return now.statements > atBegin.statements && now.rows > atBegin.rows;
    }
    if (!connection.getMetaData().getDatabaseProductName().equals("PostgreSQL")) {
      throw new SQLException("the check needs PostgreSQL, or MySQL or MariaDB without lazy connections");
    }
    Savepoint beforeQuery = connection.setSavepoint(); // a failed query would silently turn the COMMIT into a rollback
    try (Statement statement = BelowPool.session(connection).createStatement();
        ResultSet row = statement.executeQuery(POSTGRES_HAS_WRITTEN)) {
      return row.next() && row.getBoolean(1);
    } finally {
      connection.rollback(beforeQuery);
      connection.releaseSavepoint(beforeQuery);
    }
  }

  private static Counters counters(Connection connection) throws SQLException {
    long statements = 0;
    long rows = 0;
    try (Statement statement = BelowPool.session(connection).createStatement(); ResultSet row = statement.executeQuery(MYSQL_COUNTERS)) {
      while (row.next()) {
        if (row.getString(1).startsWith("Com_")) {
          statements += row.getLong(2);
        } else {
          rows += row.getLong(2);
        }
      }
    }
    return new Counters(statements, rows);
  }
}
