package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import javax.sql.DataSource;
import org.jspecify.annotations.Nullable;

/** A local commit on a connection of its own, which returns to its pool before the coordinator is asked for the outcome. */
final class JdbcCommit {
  private final Connection connection;
  private final LocalCommit local;
  private @Nullable JdbcTransaction transaction;
  private boolean marked;

  /** Has the connector begin the transaction, and returns the steps of its commit. */
  @FunctionalInterface
  interface Start {
    LocalCommit begin(ReservedCommit.Connector connector) throws SQLException;
  }

  JdbcCommit(DataSource source, Start start) throws SQLException {
    try {
      local = start.begin(level -> connect(source, level));
    } catch (Throwable failure) {
      release();
      throw failure;
    }
    connection = Objects.requireNonNull(transaction).connection();
  }

  private Connection connect(DataSource source, Database.@Nullable Isolation level) throws SQLException {
    transaction = JdbcTransaction.begin(source);
    if (level != null) {
      Sql.execute(transaction.connection(), "SET TRANSACTION ISOLATION LEVEL " + Sql.name(level));
    }
    return transaction.connection();
  }

  <T extends @Nullable Object, E extends Throwable> T run(Assent.LocalFunction<T, E> work) throws E, SQLException {
    T value;
    try {
      value = perform(work);
    } catch (Throwable failure) {
      local.detach(false);
      release();
      local.rollBack();
      throw failure;
    }
    try {
      connection.commit();
    } catch (Throwable failure) {
      local.detach(false);
      release();
      if (!marked || local.commitFailed().isAborted()) {
        throw failure;
      }
      return value;
    }
    local.detach(true);
    release(Objects.requireNonNull(transaction)::close);
    if (marked) {
      local.committed();
    }
    return value;
  }

  private <T extends @Nullable Object, E extends Throwable> T perform(Assent.LocalFunction<T, E> work) throws E, SQLException {
    if (Dialect.of(connection) != Dialect.POSTGRESQL) {
      connection.setSavepoint("assent_begun");
    }
    ConnectionHandle handle = new ConnectionHandle(connection, local::savepoint, local::savepointRollback);
    Operations outer = Operations.find();
    Operations.setCurrent(local.operations());
    try {
      T value = work.call(handle.proxy(), local.operations());
      handle.checkUntouched();
      marked = local.markAdded(() -> {});
      handle.checkUntouched();
      return value;
    } finally {
      handle.revoke();
      Operations.setCurrent(outer);
    }
  }

  private void release() {
    JdbcTransaction begun = transaction;
    if (begun != null) {
      release(() -> begun.end(LocalTransaction.End.ROLLBACK));
    }
  }

  /** The transaction has ended by now, so a failure here says nothing about its outcome. */
  private static void release(Sql.Reset reset) {
    try {
      reset.close();
    } catch (Throwable e) {
      Assent.LOG.log(Level.DEBUG, "cannot reset the connection of a local commit", e);
    }
  }
}
