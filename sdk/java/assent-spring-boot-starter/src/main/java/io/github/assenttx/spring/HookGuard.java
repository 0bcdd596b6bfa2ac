package io.github.assenttx.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.jdbc.datasource.ConnectionHandle;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.JdbcTransactionObjectSupport;
import org.springframework.transaction.TransactionExecution;

/**
 * Rolls back a local transaction that Spring abandons in a before-commit hook. Spring does so after a TransactionException, and after a
 * checked exception that Kotlin or Lombok does not declare. Its cleanup then turns autocommit on, which would commit the rows without their
 * operations.
 *
 * <p>The hooks cannot run as {@link CommitSteps}, because the application's manager lists them before it calls any of our code. After a
 * checked exception, it calls no hook or listener either. So while the hooks run, the manager has a stand-in for its connection's holder,
 * which rolls back when the cleanup asks for the connection.
 */
final class HookGuard {
  private final TransactionExecution status;
  private final @Nullable JdbcTransactionObjectSupport transaction;
  /** The manager's own holder while it has the stand-in, and otherwise null. */
  private @Nullable ConnectionHolder replaced;

  HookGuard(TransactionExecution status) {
    this.status = status;
    this.transaction = BoundConnections.ownerOf(status);
  }

  void beforeHooks() {
    if (transaction != null && transaction.hasConnectionHolder()) {
      replaced = transaction.getConnectionHolder();
      transaction.setConnectionHolder(new StandIn(replaced));
    }
  }

  /** From here on, Spring commits or rolls back. */
  void afterHooks() {
    if (replaced != null) {
      Objects.requireNonNull(transaction).setConnectionHolder(replaced);
      replaced = null;
    }
  }

  void rollBackIfAbandoned() {
    ConnectionHolder holder = replaced;
    if (holder == null) {
      return;
    }
    afterHooks();
    try {
      Connection connection = holder.getConnection();
      if (!connection.getAutoCommit()) {
        connection.rollback();
      }
    } catch (SQLException | RuntimeException e) { // the caller must get the hook's exception
      LogFactory.getLog(HookGuard.class).warn("cannot roll back after a before-commit hook has failed", e);
    }
  }

  /** The cleanup of the JDBC manager begins with {@link #getConnection}, and that of the JPA manager with {@link #getConnectionHandle}. */
  private final class StandIn extends ConnectionHolder {
    private final ConnectionHolder holder;

    StandIn(ConnectionHolder holder) {
      super(holder::getConnection);
      this.holder = holder;
    }

    @Override
    public Connection getConnection() {
      return guarded().getConnection();
    }

    @Override
    public @Nullable ConnectionHandle getConnectionHandle() {
      return guarded().getConnectionHandle();
    }

    @Override
    public boolean isRollbackOnly() {
      return holder.isRollbackOnly();
    }

    private ConnectionHolder guarded() {
      if (status.isCompleted()) {
        rollBackIfAbandoned();
      }
      return holder;
    }
  }
}
