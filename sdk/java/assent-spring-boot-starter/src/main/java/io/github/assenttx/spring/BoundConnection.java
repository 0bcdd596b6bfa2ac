package io.github.assenttx.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import java.util.function.UnaryOperator;
import javax.sql.DataSource;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.ConnectionHandle;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.JdbcTransactionObjectSupport;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * The connection that a transaction manager has borrowed for one transaction. The manager reports neither its JDBC savepoints nor its
 * release, so this gives the manager and the application another holder.
 */
final class BoundConnection {
  private final DataSource source;
  /** Null if the holder must stay, because the connection does not belong to this transaction alone. */
  private final @Nullable JdbcTransactionObjectSupport transaction;
  /** Whether the manager itself returns the connection to its pool. Otherwise an ORM's session does. */
  private final boolean plainJdbc;
  private final ConnectionHolder original;
  /** Null unless the connection may be released early. */
  private @Nullable Defaults defaults;
  private ConnectionHolder holder;
  /** Remembered, because after the transaction a session would connect again just to return a connection. */
  private @Nullable Connection used;

  /** The settings with which a connection must return to its pool. */
  record Defaults(boolean autoCommit, int isolation) {
    static Defaults of(DataSource source) throws SQLException {
      try (Connection connection = source.getConnection()) {
        return new Defaults(connection.getAutoCommit(), connection.getTransactionIsolation());
      }
    }
  }

  BoundConnection(DataSource source, @Nullable JdbcTransactionObjectSupport transaction, boolean plainJdbc, ConnectionHolder holder,
      @Nullable Defaults defaults) {
    this.source = source;
    this.transaction = transaction;
    this.plainJdbc = plainJdbc;
    this.original = holder;
    this.holder = holder;
    this.defaults = defaults;
  }

  ConnectionHolder holder() {
    return holder;
  }

  /** Returns the connection without any wrapper. The transaction must be open. */
  Connection use() {
    used = original.getConnection();
    return used;
  }

  boolean canWrap() {
    return transaction != null;
  }

  /** Makes everyone use a wrapper of the connection, and returns whether that was possible. Nobody may have the connection yet. */
  boolean wrap(UnaryOperator<Connection> wrapper) {
    if (!canWrap()) {
      return false;
    }
    ConnectionHandle handle = Objects.requireNonNull(holder.getConnectionHandle());
    ConnectionHolder wrapped = plainJdbc ? new ConnectionHolder(wrapper.apply(handle.getConnection()), true)
        : new ConnectionHolder(() -> wrapper.apply(handle.getConnection()));
    if (original.hasTimeout()) {
      wrapped.setTimeoutInMillis(Objects.requireNonNull(original.getDeadline()).getTime() - System.currentTimeMillis());
    }
    install(wrapped);
    return true;
  }

  /** Undoes {@link #wrap}. Nobody may have the wrapper yet. */
  void unwrap() {
    if (holder != original) {
      install(original);
    }
  }

  /** Permits {@link #release} for this transaction alone. */
  void allowRelease(Defaults settings) {
    defaults = settings;
  }

  /** A holder is open while the application has taken the connection from it, and may still use it. */
  boolean canRelease() {
    return defaults != null && transaction != null && used != null && !holder.isOpen()
        && (plainJdbc || SpringTransaction.HAS_HIBERNATE && HibernateConnection.isIdle(used));
  }

  /**
   * Returns the connection of an ended transaction to its pool. Hooks that use the database get another one. It never throws, because the
   * caller would take that for a failure of the transaction.
   */
  void release() {
    Defaults settings = Objects.requireNonNull(defaults);
    try {
      if (plainJdbc) {
        replaceWithLazyConnection(settings);
      } else {
        disconnectSession(settings);
      }
    } catch (SQLException | RuntimeException e) {
      LogFactory.getLog(BoundConnection.class).debug("cannot reset the connection of a local commit", e);
    }
  }

  /** The manager's own cleanup then resets and closes the stand-in, which connects only if a hook uses it. */
  private void replaceWithLazyConnection(Defaults settings) throws SQLException {
    LazyConnectionDataSourceProxy lazy = new LazyConnectionDataSourceProxy();
    lazy.setTargetDataSource(source);
    lazy.setDefaultAutoCommit(settings.autoCommit);
    lazy.setDefaultTransactionIsolation(settings.isolation);
    Connection standIn = lazy.getConnection();
    standIn.setAutoCommit(false);
    try (Connection held = holder.getConnection()) {
      install(new ConnectionHolder(standIn, true));
      held.setAutoCommit(settings.autoCommit);
      resetIsolation(held, settings);
    }
  }

  /** Hibernate has already restored autocommit, and connects again on demand. */
  private void disconnectSession(Defaults settings) throws SQLException {
    Connection held = Objects.requireNonNull(used);
    resetIsolation(held, settings);
    HibernateConnection.disconnect(held);
    holder.requested();
    holder.released(); // which makes it forget the old connection
  }

  private static void resetIsolation(Connection connection, Defaults settings) throws SQLException {
    if (TransactionSynchronizationManager.getCurrentTransactionIsolationLevel() != null) {
      connection.setTransactionIsolation(settings.isolation);
    }
  }

  private void install(ConnectionHolder next) {
    next.setSynchronizedWithTransaction(original.isSynchronizedWithTransaction());
    Objects.requireNonNull(transaction).setConnectionHolder(next);
    TransactionSynchronizationManager.unbindResource(source);
    TransactionSynchronizationManager.bindResource(source, next);
    holder = next;
  }
}
