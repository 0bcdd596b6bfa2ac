package io.github.assenttx;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;

/** One database of a {@link JtaManager}. */
final class JointDatabase {
  final String service;
  final DataSource source;
  final JointProbe probe;
  private final JointDatabases all;
  /** Null until the first connection. */
  private volatile @Nullable Dialect dialect;

  JointDatabase(String service, DataSource source, JointDatabases all, Supplier<Assent> assent) {
    this.service = service;
    this.source = source;
    this.all = all;
    this.probe = new JointProbe(this, assent);
  }

  /** Returns the kind of the server, unless it cannot take part. */
  Dialect dialect(Connection connection) throws SQLException {
    Dialect known = dialect;
    if (known != null) {
      return known;
    }
    Dialect found = Dialect.of(connection);
    if (found == Dialect.POSTGRESQL && !Dialect.isPostgres(connection)) {
      throw unsupported(service + " is " + connection.getMetaData().getDatabaseProductName() + ", not PostgreSQL, MySQL or MariaDB");
    }
    synchronized (all) {
      JointDatabase other = all.mySql();
      if (found != Dialect.POSTGRESQL && other != null && other != this) {
        throw unsupported("only one database may be MySQL or MariaDB, but " + other.service + " and " + service + " are");
      }
      dialect = found;
    }
    return found;
  }

  private static SQLException unsupported(String problem) {
    return new SQLFeatureNotSupportedException("DATABASE_UNSUPPORTED: " + problem + ": change it through operations instead", "0A000");
  }

  boolean isMySql() {
    return dialect == Dialect.MYSQL || dialect == Dialect.MARIADB;
  }

  /** Returns false for the database that decides whenever it has written. */
  boolean mayPrepare() {
    return all.inOrderOfDeciding().getFirst() != this;
  }
}
