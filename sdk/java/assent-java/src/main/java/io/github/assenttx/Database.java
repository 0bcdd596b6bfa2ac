package io.github.assenttx;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.lang.System.Logger.Level;
import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;

/**
 * A PostgreSQL database in which branches run. Create one for each connection pool, and share it between the client and the participant:
 * it keeps one connection free for commits, which branches that wait for a prepared row depend on.
 */
public final class Database {
  private static final int ASSUMED_POOL_SIZE = 10;

  private final DataSource source;
  private final LocalTransaction.Factory transactions;
  private final int poolSize;
  private final Isolation isolation;
  /** Admits branches, which leave a connection for commits. */
  private final Semaphore branches;
  /** Admits the branches of transactions that begin here. They leave a connection for the operations and joins that they wait for. */
  private final Semaphore initiators;

  /** The isolation level of branches. */
  public enum Isolation { READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE }

  private Database(DataSource source, LocalTransaction.Factory transactions, int poolSize, Isolation isolation) {
    if (poolSize < 3) {
      throw new IllegalArgumentException("the pool needs at least 3 connections, because two are kept free for other branches and commits");
    }
    this.source = source;
    this.transactions = transactions;
    this.poolSize = poolSize;
    this.isolation = isolation;
    this.branches = new Semaphore(poolSize - 1, true);
    this.initiators = new Semaphore(poolSize - 2, true);
  }

  /** Runs branches on plain JDBC connections. */
  public static Database of(DataSource source) {
    return of(source, () -> JdbcTransaction.begin(source));
  }

  /** Runs branches in a framework's transactions, which must use connections of the same source. */
  public static Database of(DataSource source, LocalTransaction.Factory transactions) {
    return new Database(source, transactions, poolSizeOf(source), Isolation.READ_COMMITTED);
  }

  /** States the size of the pool. That of HikariCP, DBCP and Tomcat is detected, and 10 is assumed for others. */
  public Database withPoolSize(int size) {
    return new Database(source, transactions, size, isolation);
  }

  /** Sets the isolation level. The default is READ COMMITTED, which lock keys make safe. */
  public Database withIsolation(Isolation level) {
    return new Database(source, transactions, poolSize, level);
  }

  private static int poolSizeOf(DataSource source) {
    for (Method method : source.getClass().getMethods()) {
      if (Set.of("getMaximumPoolSize", "getMaxTotal", "getMaxActive").contains(method.getName())) {
        try {
          if (method.invoke(source) instanceof Integer size && size > 0) {
            return size;
          }
        } catch (ReflectiveOperationException | IllegalArgumentException e) {
          Assent.LOG.log(Level.DEBUG, "cannot read the size of the pool", e);
        }
      }
    }
    return ASSUMED_POOL_SIZE;
  }

  /** Begins the local transaction of a branch, or returns null if the pool stays full for that long. */
  @Nullable LocalWork begin(boolean initiator, Deadline deadline) throws SQLException {
    List<Semaphore> held = new ArrayList<>();
    LocalWork local = null;
    try {
      for (Semaphore permits : initiator ? List.of(initiators, branches) : List.of(branches)) {
        if (!permits.tryAcquire(deadline.millisLeft(), TimeUnit.MILLISECONDS)) {
          return null;
        }
        held.add(permits);
      }
      local = new LocalWork(transactions.begin(), isolation, held);
      return local;
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      return null;
    } finally {
      if (local == null) {
        held.forEach(Semaphore::release);
      }
    }
  }

  /** Installs the schema, checks the server, and returns the identity of the data and its cluster. */
  Json setUp(Json request) {
    try (InputStream schema = Objects.requireNonNull(Database.class.getResourceAsStream("postgres.sql"), "postgres.sql")) {
      execute(List.of(new String(schema.readAllBytes(), UTF_8)));
      return call("setup", request);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    } catch (SQLException e) {
      String hint = "42501".equals(e.getSQLState()) ? "; have an administrator run the output of `assent schema postgres`" : "";
      throw new AssentException("cannot set up the database: " + Sql.message(e) + hint, e);
    }
  }

  /** Calls a function of the schema in autocommit mode. */
  Json call(String function, Json... arguments) throws SQLException {
    try (Connection connection = source.getConnection()) {
      connection.setAutoCommit(true);
      return Sql.call(connection, "", function, arguments);
    }
  }

  /** Runs statements in autocommit mode. */
  void execute(List<String> statements) throws SQLException {
    if (!statements.isEmpty()) {
      try (Connection connection = source.getConnection()) {
        connection.setAutoCommit(true);
        for (String statement : statements) {
          Sql.execute(connection, statement);
        }
      }
    }
  }
}
