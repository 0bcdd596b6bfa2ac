package io.github.assenttx;

import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.SQLException;

/** The kind of a database server. */
enum Dialect {
  POSTGRESQL, MYSQL, MARIADB;

  /** Needs no query. MySQL's driver reports MariaDB only in the version. */
  static Dialect of(Connection connection) throws SQLException {
    DatabaseMetaData server = connection.getMetaData();
    String product = server.getDatabaseProductName() + " " + server.getDatabaseProductVersion();
    return product.contains("MariaDB") ? MARIADB : product.startsWith("MySQL") ? MYSQL : POSTGRESQL;
  }

  /** Returns false for the other databases that {@link #of} takes for PostgreSQL, such as a unit test's H2. */
  static boolean isPostgres(Connection connection) throws SQLException {
    return connection.getMetaData().getDatabaseProductName().equals("PostgreSQL");
  }

  void checkOwnBranches() {
    if (this == MARIADB) {
      throw new AssentException("MariaDB does not support own branches, because it can confirm a commit from another session without "
          + "making it: use reservations instead (docs/guides/reservations.md)", null);
    }
  }

  void checkParticipant() {
    if (this != POSTGRESQL) {
      throw new AssentException("a Java participant needs PostgreSQL: on MySQL, join with an own branch instead, and on MySQL or MariaDB, "
          + "declare operations for `assent agent mysql` (docs/guides/mysql.md)", null);
    }
  }

  /** Returns the {@code when} of an own branch's step. */
  String when() {
    return this == POSTGRESQL ? "own" : "own_xa";
  }
}
