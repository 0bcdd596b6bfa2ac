package io.github.assenttx;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import org.jspecify.annotations.Nullable;

/** The local transaction of one branch, from its entry to its end. Closing it discards whatever is neither committed nor prepared. */
final class LocalWork implements AutoCloseable {
  private final LocalTransaction transaction;
  private final Database.Isolation isolation;
  private final Runnable release;
  private final ConnectionHandle handle;
  private boolean maybePrepared;
  private boolean ended;

  LocalWork(LocalTransaction transaction, Database.Isolation isolation, Runnable release) {
    this.transaction = transaction;
    this.isolation = isolation;
    this.release = release;
    this.handle = new ConnectionHandle(transaction.connection());
  }

  Connection handle() {
    return handle.proxy();
  }

  Json enter(String function, Json argument) throws SQLException {
    String level = "SET TRANSACTION ISOLATION LEVEL " + isolation.name().replace('_', ' ') + "; ";
    return Sql.call(transaction.connection(), level, function, argument);
  }

  void flush(boolean hooksCanRun) throws SQLException {
    transaction.flush(hooksCanRun);
  }

  /** Ends the work. Flush first, or else the branch would commit without the ORM's writes. */
  Json seal(@Nullable Json results) throws SQLException {
    handle.revoke();
    handle.checkUntouched();
    Connection connection = transaction.connection();
    return results == null ? Sql.call(connection, "", "seal") : Sql.call(connection, "", "seal", results);
  }

  void prepare(String statement) throws SQLException {
    maybePrepared = true;
    Sql.execute(transaction.connection(), statement);
    if (!transaction.awaitsDecision()) {
      close();
    }
  }

  boolean maybePrepared() {
    return maybePrepared;
  }

  boolean hasHooks() {
    return !ended && transaction.hasHooks();
  }

  void commit() throws SQLException {
    end(LocalTransaction.End.COMMIT);
  }

  /** Reports the outcome of the prepared work. */
  void decided(boolean committed) {
    endQuietly(committed ? LocalTransaction.End.COMMITTED : LocalTransaction.End.ROLLBACK);
  }

  @Override
  public void close() {
    endQuietly(maybePrepared ? LocalTransaction.End.IN_DOUBT : LocalTransaction.End.ROLLBACK);
  }

  /** A failure here does not change the outcome, so it must not reach the caller. */
  private void endQuietly(LocalTransaction.End how) {
    try {
      end(how);
    } catch (SQLException | RuntimeException e) {
      Assent.LOG.log(Level.WARNING, "cannot end the local transaction as " + how + "; the outcome of the branch is not affected", e);
    }
  }

  private void end(LocalTransaction.End how) throws SQLException {
    if (ended) {
      return;
    }
    ended = true;
    try {
      handle.revoke();
      transaction.end(how);
    } finally {
      release.run();
    }
  }
}
