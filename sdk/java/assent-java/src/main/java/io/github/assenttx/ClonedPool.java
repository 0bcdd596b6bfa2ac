package io.github.assenttx;

import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Objects;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;

/** A small pool with the settings of the application's HikariCP pool. It reconnects even while that one is full. */
final class ClonedPool implements Reserve {
  private static final long WATCH_MILLIS = 1000;
  private static final long IDLE_MILLIS = 10_000;

  private final DataSource source;
  private @Nullable HikariDataSource original;
  private @Nullable HikariDataSource clone;
  private boolean closed;

  private ClonedPool(DataSource source) {
    this.source = source;
  }

  /** Returns null unless the settings alone give the same kind of session: a subclass or a wrapper may do more. */
  static @Nullable Reserve of(DataSource source) {
    ClonedPool pool = new ClonedPool(source);
    try {
      if (canClone(source) && Reserve.borrow(source, ClonedPool::describe).equals(pool.run(ClonedPool::describe))) {
        pool.watch();
        return pool;
      }
    } catch (SQLException | RuntimeException e) {
      Assent.LOG.log(Level.WARNING, "cannot clone the pool, so one of its connections is held for commits instead", e);
    }
    pool.close();
    return null;
  }

  static boolean canClone(DataSource source) throws SQLException {
    return source.isWrapperFor(HikariDataSource.class) && source.unwrap(HikariDataSource.class).getClass() == HikariDataSource.class;
  }

  static <T> T runOnce(DataSource source, Use<T> use) throws SQLException {
    try (HikariDataSource temporary = copy(source.unwrap(HikariDataSource.class))) {
      return Reserve.borrow(temporary, use);
    }
  }

  private static String describe(Connection connection) throws SQLException {
    try (Statement statement = connection.createStatement();
        ResultSet row = statement.executeQuery("SELECT (current_database(), current_user, current_schemas(false))::text")) {
      row.next();
      return row.getString(1);
    }
  }

  @Override
  public <T> T run(Use<T> use) throws SQLException {
    return Reserve.borrow(current(), use);
  }

  /** Follows the application when it rotates its credentials, or replaces the pool behind a wrapper. */
  private synchronized DataSource current() throws SQLException {
    HikariDataSource pool = source.unwrap(HikariDataSource.class);
    if (closed || pool.isClosed()) {
      throw new SQLException("the pool is closed", "08003");
    }
    if (clone == null || pool != original || !Objects.equals(pool.getUsername(), clone.getUsername())
        || !Objects.equals(pool.getPassword(), clone.getPassword())) {
      discard();
      original = pool;
      clone = copy(pool);
    }
    return clone;
  }

  private static HikariDataSource copy(HikariDataSource pool) {
    HikariConfig config = new HikariConfig();
    pool.copyStateTo(config);
    config.setPoolName(pool.getPoolName() + "-assent");
    config.setMaximumPoolSize(Math.max(2, pool.getMaximumPoolSize() / 2));
    config.setMinimumIdle(1);
    config.setIdleTimeout(IDLE_MILLIS);
    config.setConnectionTimeout(WAIT.toMillis());
    config.setInitializationFailTimeout(-1);
    config.setAutoCommit(true);
    return new HikariDataSource(config);
  }

  /** An application that closes only its own pool must not be left with open connections. */
  private synchronized void watch() {
    if (original != null && original.isClosed()) {
      discard();
      closed |= original == source;
    }
    if (!closed) {
      Background.after(WATCH_MILLIS, this::watch);
    }
  }

  private void discard() {
    if (clone != null) {
      clone.close();
      clone = null;
    }
  }

  @Override
  public synchronized void close() {
    closed = true;
    discard();
  }
}
