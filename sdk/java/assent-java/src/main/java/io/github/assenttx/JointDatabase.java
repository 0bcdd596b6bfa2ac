package io.github.assenttx;

import java.lang.System.Logger.Level;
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
  final Supplier<Assent> assent;
  final JointProbe probe;
  final DeciderReserve reserve;
  final Routines routines = new Routines();
  private final JointDatabases all;
  /** Null until the first connection. */
  private volatile @Nullable Kind kind;

  /** The products that a manager accepts. */
  enum Kind { POSTGRESQL, MYSQL, MARIADB, H2 }

  JointDatabase(String service, DataSource source, JointDatabases all, Supplier<Assent> assent) {
    this.service = service;
    this.source = source;
    this.all = all;
    this.assent = assent;
    this.probe = new JointProbe(this, assent);
    this.reserve = new DeciderReserve(this);
  }

  /** Returns the kind of the server, unless it cannot take part. The first call connects, and holds no connection afterwards. */
  Kind kind() throws SQLException {
    Kind known = kind;
    if (known != null) {
      return known;
    }
    try (Connection connection = source.getConnection()) {
      Kind found = kindOf(connection);
      synchronized (all) {
        JointDatabase first = decider();
        if (found == Kind.MARIADB && first != this && first.is(Kind.MARIADB)) {
          throw unsupported("only one database may be MariaDB, but " + first.service + " and " + service + " are. MariaDB must decide, "
              + "because it can confirm the commit of a prepared transaction without making it");
        }
        if (found == Kind.H2 && kind == null) {
          Assent.LOG.log(Level.WARNING, service + " is H2, which serves only tests: it has no probe, and a transaction that uses it "
              + "together with another database fails. In production, set its URL to PostgreSQL, MySQL or MariaDB");
        }
        kind = found;
      }
      return found;
    }
  }

  private Kind kindOf(Connection connection) throws SQLException {
    String product = connection.getMetaData().getDatabaseProductName();
    return switch (Dialect.of(connection)) {
      case MYSQL -> Kind.MYSQL;
      case MARIADB -> Kind.MARIADB;
      case POSTGRESQL -> switch (product) {
        case "PostgreSQL" -> Kind.POSTGRESQL;
        case "H2" -> Kind.H2;
        default -> throw unsupported(service + " is " + product + ", not PostgreSQL, MySQL or MariaDB");
      };
    };
  }

  private static SQLException unsupported(String problem) {
    return new SQLFeatureNotSupportedException("DATABASE_UNSUPPORTED: " + problem + ": change it through operations instead", "0A000");
  }

  /** Returns false while the kind is unknown. */
  boolean is(Kind wanted) {
    return kind == wanted;
  }

  boolean isMySql() {
    return is(Kind.MYSQL) || is(Kind.MARIADB);
  }

  /** Returns the database that decides whenever it has written, as far as the kinds are known. */
  JointDatabase decider() {
    return all.inOrderOfDeciding().getFirst();
  }

  boolean mayPrepare() {
    return decider() != this;
  }

  boolean usesXa() {
    return is(Kind.MYSQL) && mayPrepare();
  }

  /** With two databases, every joint commit has used the decider, which then needs no reserve. */
  void startDecidersReserve() {
    if (usesXa() && all.inOrderOfDeciding().size() > 2) {
      decider().reserve.start();
    }
  }

  /**
   * Finds out what MySQL must know before its first statement: whether it uses XA, and its XID. That sends something only if the
   * application has not called {@link JtaManager#probe}.
   */
  void learnRole() throws SQLException {
    if (kind() == Kind.MYSQL) {
      all.learnKindsOnce();
      if (usesXa()) {
        decider().probe.runOnce();
        probe.runOnce();
      }
    }
  }
}
